//! Compares the spaces of a restored server with its engines, before their workers act.
//!
//! The server keeps the instances and volumes that an engine still has. It recovers all other spaces
//! onto itself from their last backups. The higher term keeps the old machine's agents out.
//!
//! Spaces on Nomad always keep their volumes.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use knot_core::{
    id::{Author, Id},
    model::{DesiredState, ObservedState, Repository, Server, Source, Space, Volume},
    replica::Doc,
    schema::Edit,
};
use knot_engine::{Driver, HomeDirectory, Instance, Platform, State};
use knot_facts::{
    backups::last_backup, failure::Failure, freshness::Unsurveyed, volumes::engine_id,
};
use knot_records::{Snapshot, SpaceStatus};
use tokio::time::sleep;

use crate::{
    context::Context,
    files::volumes,
    plan::copying_move,
    record::{self, Event, notices},
};

/// Time between two queries to an engine that does not respond.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Maximum number of spaces that are recovered at the same time. Their edits share commits.
const MAX_CONCURRENT: usize = 64;

/// Surveys all spaces of this server, if it was restored.
pub(crate) async fn run(context: Arc<Context>) {
    if *context.freshness.unsurveyed.borrow() == Unsurveyed::All {
        context.stop.run_until_cancelled(survey_all(&context)).await;
    }
}

async fn survey_all(context: &Context) {
    context.freshness.watch().wait_for(|freshness| freshness.may_act()).await.ok();
    let mut left: BTreeSet<_> = context.replica.list::<Space>().iter().map(Doc::id).collect();
    loop {
        left.retain(|space| platform(context, *space).is_some());
        for (on, driver) in context.engines.drivers() {
            let spaces =
                left.iter().copied().filter(|space| platform(context, *space) == Some(*on));
            match survey_engine(context, &**driver, spaces.collect()).await {
                Ok(done) => left.retain(|space| !done.contains(space)),
                Err(Failure(why)) => {
                    tracing::warn!(%on, why, "restored spaces wait for their engine")
                }
            }
        }
        context.freshness.set_unsurveyed(left.clone());
        if left.is_empty() {
            return;
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Returns the platform of a space whose home is this server.
fn platform(context: &Context, space: Id<Space>) -> Option<Platform> {
    let Context { replica, me, .. } = context;
    let template = replica.get(space).filter(|space| space.placement.server == *me)?.template;
    replica.get(template).or_else(|| replica.deleted(template))?.platform.parse().ok()
}

/// Surveys the spaces of one engine. Returns those that are done.
async fn survey_engine(
    context: &Context,
    driver: &dyn Driver,
    spaces: Vec<Id<Space>>,
) -> Result<BTreeSet<Id<Space>>, Failure> {
    if spaces.is_empty() {
        return Ok(BTreeSet::new());
    }
    let mut volumes: HashMap<_, Vec<_>> = HashMap::new();
    for volume in context.replica.list::<Volume>() {
        volumes.entry(volume.space).or_default().push(volume);
    }
    let listed = driver.list_volumes().await?;
    let listed = listed.map(|all| all.iter().map(|found| found.id.to_string()).collect());
    let engine = &Engine { context, driver, instances: driver.list().await?, listed, volumes };
    let surveys = stream::iter(spaces).map(|space| async move {
        let log = |Failure(why)| tracing::warn!(%space, why, "recovering a restored space failed");
        engine.survey(space).await.map_err(log).ok().map(|()| space)
    });
    Ok(surveys.buffer_unordered(MAX_CONCURRENT).filter_map(std::future::ready).collect().await)
}

/// An engine with everything that it holds.
struct Engine<'a> {
    context: &'a Context,
    driver: &'a dyn Driver,
    instances: Vec<Instance>,
    /// The ids of its volumes. An engine that cannot list them is not on this server's disk.
    listed: Option<BTreeSet<String>>,
    /// The documents of all volumes, by space.
    volumes: HashMap<Id<Space>, Vec<Doc<Volume>>>,
}

impl Engine<'_> {
    async fn survey(&self, id: Id<Space>) -> Result<(), Failure> {
        let Context { replica, me, .. } = self.context;
        let Some(space) = replica.get(id) else { return Ok(()) };
        let status: SpaceStatus = replica.record(id, *me).unwrap_or_default();
        if let Some(planned) = copying_move(&space) {
            // The space may have run again since the target made its copy.
            self.edit(&space, move |edit| edit.set(Space::move_ended, planned.placement)).await?;
        }
        let instance = self.instances.iter().find(|Instance { labels, .. }| {
            labels.space == id.uuid() && labels.generation.term >= space.placement.term
        });
        match instance {
            // The documents of its term are missing, so the worker leaves it alone.
            Some(instance) if instance.labels.generation.term > space.placement.term => Ok(()),
            Some(instance) if instance.labels.generation > status.generation => {
                self.adopt(&space, &status, instance).await
            }
            None if !self.has_files(&space, &status).await? => self.recover(&space, &status).await,
            _ => Ok(()),
        }
    }

    fn volumes(&self, space: &Doc<Space>) -> &[Doc<Volume>] {
        self.volumes.get(&space.id()).map_or(&[], Vec::as_slice)
    }

    async fn has_files(&self, space: &Doc<Space>, status: &SpaceStatus) -> Result<bool, Failure> {
        let has =
            |id: uuid::Uuid| self.listed.as_ref().is_none_or(|all| all.contains(&id.to_string()));
        Ok(match space.pending_fill() {
            // The restore may have completed since. Repeating it in the same volumes would undo work.
            Some(Source::Snapshot(_)) => false,
            Some(Source::Copy) => {
                let copy = status.files.incoming(space.fill.placement);
                copy.is_some_and(|copy| copy.volumes(space.id()).into_iter().all(has))
            }
            None => {
                let id = space.id().uuid();
                let mut volumes = self.volumes(space).iter();
                self.listed.is_none()
                    || volumes.any(|one| has(engine_id(one.id(), one, Some(space))))
                    || self.has_new_volume(space, has)
                    || self.driver.homes(id).await?.contains(&HomeDirectory::Current(id))
            }
        })
    }

    /// Returns whether a first start after the backup has created a volume, which has no document.
    fn has_new_volume(&self, space: &Doc<Space>, has: impl Fn(uuid::Uuid) -> bool) -> bool {
        let id = |name: &String| {
            Volume::engine_id_of(Volume::id_of(space.id(), name), space.volumes_reset_at)
        };
        let template = self.context.replica.get(space.template);
        let checkout = space.repository.as_ref().map(|_| Repository::VOLUME.to_owned());
        template.is_some_and(|template| template.volumes.keys().chain(&checkout).map(id).any(has))
    }

    /// Takes over an instance that was started after the backup. No server knows its agent's key, so
    /// it is recorded as an unfinished start, which the worker repeats.
    async fn adopt(
        &self,
        space: &Doc<Space>,
        status: &SpaceStatus,
        instance: &Instance,
    ) -> Result<(), Failure> {
        let was_stopped = matches!(status.state, ObservedState::Created | ObservedState::Stopped);
        let must_run = was_stopped && instance.state == State::Running;
        let catch_up = move |edit: &mut Edit<'_, Space>| {
            if must_run {
                edit.set(Space::desired, DesiredState::Running);
            }
            if edit.pending_fill().is_some() {
                edit.set(Space::filled, edit.fill.placement);
            }
        };
        self.edit(space, catch_up).await?;
        let adopted = Event::Adopted(self.driver.platform(), instance.labels.generation);
        Ok(record::write(self.context, space.id(), adopted).await?)
    }

    async fn recover(&self, space: &Doc<Space>, status: &SpaceStatus) -> Result<(), Failure> {
        let Self { context, listed, .. } = self;
        let snapshot = last_backup(&context.replica, space);
        let keeps_files =
            self.driver.platform() == Platform::Local || !self.volumes(space).is_empty();
        let had_files = snapshot.is_some() || (keeps_files && status.files_term().is_some());
        let notice = had_files.then(|| notices::recovered(snapshot.as_ref()));
        let files = notice.as_ref().map(|notice| notice.message.as_str());
        tracing::warn!(space = %space.id(), files, "recovering a space that the engine no longer has");
        for volume in self.volumes(space).iter().filter(|one| one.is_declared(one.id())) {
            if let Some(listed) = listed {
                volumes::forget(context, volume.id(), listed).await?;
            }
        }
        if let Some(notice) = notice {
            record::write(context, space.id(), Event::Recovered(notice)).await?;
        }
        let me = context.me;
        // Of two restores from one backup, the later one must get the higher term.
        let own = context.replica.get(Id::<Server>::from_uuid(me.0));
        let earlier_restores = own.map_or(0, |own| own.restore.count().saturating_sub(1));
        let place = move |edit: &mut Edit<'_, Space>| {
            let mut placement = edit.next_placement(me);
            placement.term = placement.term.saturating_add(earlier_restores);
            edit.set(Space::placement, placement);
            if let (Some(Source::Snapshot(reference)), _) | (_, Some(Snapshot { reference, .. })) =
                (edit.pending_fill().cloned(), snapshot)
            {
                let source = Source::Snapshot(reference);
                if edit.pending_fill() != Some(&source) {
                    edit.set(Space::restore_term, placement.term);
                }
                Space::replace_volumes(edit, placement, source);
            }
        };
        self.edit(space, place).await
    }

    /// Edits a space, unless it has got another placement in the meantime.
    async fn edit(
        &self,
        space: &Doc<Space>,
        change: impl FnOnce(&mut Edit<'_, Space>) + Send + 'static,
    ) -> Result<(), Failure> {
        let (placement, author) = (space.placement, Author::Server(self.context.me));
        let edited = self.context.replica.edit(space.id(), author, move |edit| {
            if edit.placement == placement {
                change(edit);
            }
            Ok(())
        });
        Ok(edited.await.map(drop)?)
    }
}
