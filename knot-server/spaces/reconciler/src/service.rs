//! Runs a worker for each space that concerns this server, and wakes it when something about the
//! space changes.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    path::Path,
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt as _;
use knot_backups::volumes::{Repositories, lineage};
use knot_core::{
    id::Id,
    model::{Group, ObservedState, Role, Secret, Server, Space, Template, User, Variable, Volume},
    net::Net,
    replica::{Changed, Doc, Replica},
    schema::Entity as _,
};
use knot_engine::{Kept, Platform};
use knot_facts::{
    Options, backups::inheritance::last_holding, editor, failure::Failure,
    freshness::DataFreshness, journal::Journals, setbacks,
};
use knot_records::{ServerStatus, SpaceBackups, SpaceStatus};
use tokio::{
    sync::{Mutex, Notify, Semaphore},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{backups, context::Context, home_queries::HomeQueryServer, record::Event};
use crate::{
    context::{
        builds::Builds,
        engines::{EngineSnapshot, Engines},
        helpers::Helpers,
        logs::Logs,
        usage::Usages,
    },
    files::{measure::measure, volumes},
    images,
    life::{
        affected, disk_guard, engine_marks, survey,
        worker::{Worker, has_files},
    },
    migrations,
    setup::editor_copies,
};

/// Maximum number of spaces that are provisioned at the same time.
const MAX_CONCURRENT_STARTS: usize = 8;
/// Maximum number of spaces that start at the same time after a restart of their engine or machine.
const MAX_CONCURRENT_REVIVALS: usize = 4;
/// Maximum number of spaces whose files are restored at the same time, and of those that move here.
const MAX_CONCURRENT_TRANSFERS: usize = 4;
/// Maximum number of spaces with missing volumes that this server's record names.
const MAX_NAMED_SPACES: usize = 64;
/// How often to check that this server's record is published. A commit may have failed.
const REPUBLISH_INTERVAL: Duration = Duration::from_secs(60);

/// The background tasks that run this server's spaces.
pub struct Service {
    context: Arc<Context>,
    tasks: JoinSet<()>,
}

impl Service {
    /// Starts the tasks.
    pub fn start(
        options: Options,
        data: &Path,
        freshness: DataFreshness,
        replica: Replica,
        net: Net,
        engines: Engines,
        backups: Repositories,
    ) -> Self {
        let stop = CancellationToken::new();
        let context = Arc::new(Context {
            me: replica.me(),
            pauses: crate::context::pauses::Pauses::new(replica.clone(), stop.clone()),
            journals: Journals::new(data.join("journals"), net.keyring().clone()),
            options,
            data: data.to_owned(),
            replica,
            net,
            engines,
            editors: editor::Archives::new(data.join("editors")),
            helpers: Helpers::default(),
            backups,
            logs: Logs::new(data.join("logs")),
            usages: Usages::load(data.join("usage")),
            freshness,
            starts: Semaphore::new(MAX_CONCURRENT_STARTS),
            builds: Builds::default(),
            revivals: Arc::new(Semaphore::new(MAX_CONCURRENT_REVIVALS)),
            restores: Semaphore::new(MAX_CONCURRENT_TRANSFERS),
            moves: Semaphore::new(MAX_CONCURRENT_TRANSFERS),
            departures: Default::default(),
            volumes: Mutex::default(),
            lost: Default::default(),
            disk_stops: Default::default(),
            stop,
        });
        let (freshness, usages) = (context.freshness.clone(), context.usages.clone());
        let (replica, net, stop) =
            (context.replica.clone(), context.net.clone(), context.stop.clone());
        let tasks = JoinSet::from_iter([
            context.engines.clone().poll(context.stop.clone()).boxed(),
            manage(Arc::clone(&context)).boxed(),
            context.journals.clone().maintain(context.stop.clone()).boxed(),
            survey::run(Arc::clone(&context)).boxed(),
            volumes::reconcile(Arc::clone(&context), data.to_owned()).boxed(),
            measure(Arc::clone(&context)).boxed(),
            disk_guard::run(Arc::clone(&context)).boxed(),
            engine_marks::run(Arc::clone(&context)).boxed(),
            crate::context::own_images::sweep(Arc::clone(&context)).boxed(),
            images::publish_needs(Arc::clone(&context)).boxed(),
            images::keep_images(Arc::clone(&context)).boxed(),
            editor_copies::spread(Arc::clone(&context)).boxed(),
            backups::schedule(Arc::clone(&context)).boxed(),
            backups::maintain(Arc::clone(&context)).boxed(),
            freshness.follow_peers(net.clone(), stop.clone()).boxed(),
            setbacks::publish(replica.clone(), stop.clone()).boxed(),
            publish_status(Arc::clone(&context)).boxed(),
            supervise_helpers(Arc::clone(&context)).boxed(),
            usages.record_samples(replica, net, stop).boxed(),
        ]);
        Self { context, tasks }
    }

    /// Returns a handle that answers queries about this server's spaces.
    pub fn query_server(&self) -> HomeQueryServer {
        HomeQueryServer::new(Arc::clone(&self.context))
    }

    /// Stops the workers. The spaces keep running, unless [`Options::stop_on_exit`] is set.
    pub async fn stop(mut self) {
        self.context.stop.cancel();
        while self.tasks.join_next().await.is_some() {}
        if self.context.options.stop_on_exit {
            stop_all(&self.context).await;
        }
        if self.context.freshness.now().may_act() {
            self.context.engines.remove_unused(Kept::All).await;
        }
    }
}

async fn supervise_helpers(context: Arc<Context>) {
    context.helpers.supervise(&context.engines, &context.freshness, &context.stop).await;
}

async fn manage(context: Arc<Context>) {
    let changes = context.replica.watch_where(|changed| match changed.subject().kind {
        Space::KIND | SpaceBackups::KIND | Server::KIND => true,
        Template::KIND
        | User::KIND
        | Group::KIND
        | Role::KIND
        | Secret::KIND
        | Variable::KIND
        | Volume::KIND => {
            matches!(changed, Changed::Document(_))
        }
        _ => false,
    });
    let mut changes = changes.relaxed();
    // A job on a shared engine can name any change of its space, and the worker then waits for that one.
    if !context.engines.drivers().any(|(platform, _)| platform.is_shared()) {
        changes = changes.ignoring(&Space::REMARKS);
    }
    let mut links = context.net.links().watch();
    let mut snapshots = context.engines.watch();
    let mut freshness = context.freshness.watch();
    let (mut lost, mut lost_before) = (context.lost.subscribe(), BTreeMap::new());
    let mut previous = EngineSnapshot::default();
    let mut workers: HashMap<Uuid, Arc<Notify>> = HashMap::new();
    let mut tasks: JoinSet<Uuid> = JoinSet::new();
    for space in context.replica.list::<Space>() {
        wake(&context, &mut workers, &mut tasks, space.id().uuid());
    }
    for tombstone in context.replica.tombstones(Space::KIND) {
        wake(&context, &mut workers, &mut tasks, tombstone.doc.uuid);
    }
    loop {
        tokio::select! {
            () = context.stop.cancelled() => break,
            changed = changes.next() => {
                let subject = changed.subject();
                match subject.kind {
                    Space::KIND | SpaceBackups::KIND => {
                        // The inheritance of an undeleted space depends on its earlier ids.
                        let last = lineage::last_id(&context.replica, Id::from_uuid(subject.uuid));
                        for space in BTreeSet::from([subject.uuid, last.uuid()]) {
                            wake(&context, &mut workers, &mut tasks, space);
                        }
                    }
                    // The template has the schedule and the maximum uptime, the owner has the time
                    // zone.
                    Template::KIND => wake_all(&workers, &affected::by_template(&context.replica, Id::from_uuid(subject.uuid))),
                    User::KIND => {
                        wake_all(&workers, &affected::by_owner(&context.replica, Id::from_uuid(subject.uuid)));
                        wake_all(&workers, &affected::with_guests(&context.replica));
                    }
                    Group::KIND | Role::KIND | Secret::KIND | Variable::KIND => {
                        wake_all(&workers, &affected::with_guests(&context.replica));
                    }
                    // The notice about an unused volume ends when its owner deletes the volume.
                    Volume::KIND => {
                        let volume = context.replica.get(Id::<Volume>::from_uuid(subject.uuid));
                        if let Some(volume) = volume.filter(|one| !one.discard.is_empty())
                            && let Some(worker) = workers.get(&volume.space.uuid())
                        {
                            worker.notify_one();
                        }
                    }
                    _ => wake_shared(&context, &workers),
                }
            }
            Ok(()) = links.changed() => wake_shared(&context, &workers),
            changed = snapshots.changed() => {
                if changed.is_err() {
                    break;
                }
                let snapshot = snapshots.borrow_and_update().clone();
                for space in differing(&previous, &snapshot, &workers) {
                    wake(&context, &mut workers, &mut tasks, space);
                }
                previous = snapshot;
            }
            Ok(()) = lost.changed() => {
                let earlier = std::mem::replace(&mut lost_before, lost.borrow_and_update().clone());
                for space in earlier.keys().chain(lost_before.keys()) {
                    wake(&context, &mut workers, &mut tasks, space.uuid());
                }
            }
            Ok(()) = freshness.changed() => workers.values().for_each(|worker| worker.notify_one()),
            Some(ended) = tasks.join_next() => {
                if let Ok(space) = ended {
                    workers.remove(&space);
                    // A change that arrived while the worker ended may require a new one.
                    wake(&context, &mut workers, &mut tasks, space);
                }
            }
        }
    }
    while tasks.join_next().await.is_some() {}
}

/// Returns the spaces whose instances or jobs have changed; all spaces if an engine has started or
/// stopped responding.
fn differing(
    before: &EngineSnapshot,
    now: &EngineSnapshot,
    workers: &HashMap<Uuid, Arc<Notify>>,
) -> BTreeSet<Uuid> {
    let instances = before.instances.keys().chain(now.instances.keys());
    let all = instances.chain(before.jobs.keys()).chain(now.jobs.keys()).copied();
    let differs = |space: &Uuid| before.all_of(*space) != now.all_of(*space);
    let mut spaces: BTreeSet<_> = all.filter(differs).collect();
    spaces.extend(now.known_again_since(before));
    if before.responding != now.responding {
        spaces.extend(workers.keys());
    }
    spaces
}

/// Wakes the workers of a group of spaces.
fn wake_all(workers: &HashMap<Uuid, Arc<Notify>>, spaces: &[Doc<Space>]) {
    spaces
        .iter()
        .filter_map(|space| workers.get(&space.id().uuid()))
        .for_each(|worker| worker.notify_one());
}

/// Wakes the workers of all spaces on a shared engine. Who acts on these depends on which servers
/// are reachable and see the engine.
fn wake_shared(context: &Context, workers: &HashMap<Uuid, Arc<Notify>>) {
    let snapshot = context.engines.watch();
    let spaces: Vec<_> = snapshot.borrow().jobs.keys().copied().collect();
    spaces.iter().filter_map(|space| workers.get(space)).for_each(|worker| worker.notify_one());
}

/// Wakes the worker of a space, or starts one if the space concerns this server.
fn wake(
    context: &Arc<Context>,
    workers: &mut HashMap<Uuid, Arc<Notify>>,
    tasks: &mut JoinSet<Uuid>,
    space: Uuid,
) {
    if let Some(worker) = workers.get(&space) {
        worker.notify_one();
    } else if concerns_this_server(context, space) {
        let notify = Arc::new(Notify::new());
        let worker = Worker::new(Arc::clone(context), Id::from_uuid(space), Arc::clone(&notify));
        workers.insert(space, notify);
        tasks.spawn(async move {
            worker.run().await;
            space
        });
    }
}

/// Returns whether a space concerns this server: it is placed here, has left something here, or is
/// on a shared engine that this server sees.
fn concerns_this_server(context: &Context, space: Uuid) -> bool {
    let id = Id::<Space>::from_uuid(space);
    let status = context.replica.record::<SpaceStatus>(id, context.me);

    let has_instances =
        context.engines.instances_of(space, None).is_some_and(|found| !found.is_empty());
    // Any server that sees a shared engine may have to act as the stand-in.
    let is_shared = context.engines.job(space).is_some();
    let is_stand_in = status.as_ref().is_some_and(|status| status.stand_in.is_some());
    if (is_shared || is_stand_in)
        && (context.replica.get(id).is_some() || context.replica.tombstone(id).is_some())
    {
        return true;
    }
    if let Some(space) = context.replica.get(id) {
        return space.placement.server == context.me
            || has_instances
            || has_files(context.me, &space, &status.unwrap_or_default())
            || space
                .predecessor()
                .and_then(|id| last_holding(&context.replica, id, context.me))
                .is_some();
    }
    if context.replica.tombstone(id).is_none() {
        return false;
    }
    has_instances || status.is_some_and(|status| status.state != ObservedState::Gone)
}

/// Publishes this server's record: its version and engines, orphaned volumes and stale spaces.
async fn publish_status(context: Arc<Context>) {
    let this_server = Id::<Server>::from_uuid(context.me.0);
    let mut snapshots = context.engines.watch();
    let mut freshness = context.freshness.watch();
    let mut lost = context.lost.subscribe();
    loop {
        let spaces =
            Vec::from_iter(lost.borrow_and_update().keys().take(MAX_NAMED_SPACES).copied());
        let names = spaces.into_iter().filter_map(|space| context.replica.name_of(space.into()));
        let missing_volumes = names.collect();
        let restored = !freshness.borrow_and_update().may_act();
        let local = context.engines.driver(Platform::Local);
        let status = {
            let snapshot = snapshots.borrow_and_update();
            let by_name = |all: &BTreeMap<Platform, String>| {
                all.iter().map(|(on, value)| (on.to_string(), value.clone())).collect()
            };
            ServerStatus {
                version: env!("CARGO_PKG_VERSION").to_owned(),
                platforms: snapshot.responding.iter().map(ToString::to_string).collect(),
                engines: by_name(&snapshot.identities),
                engine_hosts: by_name(&snapshot.hosts),
                orphan_volumes: snapshot.orphan_volumes.clone(),
                missing_volumes,
                engine_faults: snapshot.faults.messages(),
                low_disks: snapshot.low_disks.clone(),
                low_inodes: snapshot.low_inodes.clone(),
                nodes: snapshot.nodes.values().flatten().cloned().collect(),
                restored,
                memory: context.options.memory,
                // Servers of 0.4.0 read the features for more than `needs`, so no name may leave the list.
                features: Template::FEATURES.iter().map(ToString::to_string).collect(),
                // Servers of 0.4.0 refuse some requests for a home that lacks these two.
                knows_copies: true,
                exchanges_volumes: true,
                stale_spaces: snapshot.stale_spaces.clone(),
                outages: Vec::new(),
                local_isolation: local.map(|driver| driver.isolation()).unwrap_or_default(),
                network: None,
            }
        };
        let is_published = context.replica.record(this_server, context.me) == Some(status.clone());
        let publish = async {
            migrations::note_upgrade(&context).await?;
            context.replica.publish_record(this_server, &status).await
        };
        if !is_published && let Err(error) = publish.await {
            tracing::error!(%error, "publishing this server's record failed");
        }
        tokio::select! {
            () = context.stop.cancelled() => return,
            Ok(()) = snapshots.changed() => {}
            Ok(()) = freshness.changed() => {}
            Ok(()) = lost.changed() => {}
            () = tokio::time::sleep(REPUBLISH_INTERVAL) => {}
        }
    }
}

/// Returns the spaces whose start was unfinished when their workers ended.
fn unfinished_starts(context: &Context) -> Vec<(Platform, Uuid)> {
    let unfinished = context.replica.list::<Space>().into_iter().filter_map(|space| {
        let status: SpaceStatus = context.replica.record(space.id(), context.me)?;
        let is_provisioning = status.state == ObservedState::Provisioning;
        Some((status.driver.parse().ok().filter(|_| is_provisioning)?, space.id().uuid()))
    });
    unfinished.collect()
}

/// Stops every instance that carries this server's labels. The desired state of the spaces does not
/// change.
async fn stop_all(context: &Arc<Context>) {
    if !context.freshness.now().may_act() {
        return;
    }
    // A start that was dropped with its worker may have created an instance that no snapshot shows.
    context.engines.refresh_all(&unfinished_starts(context)).await;
    let snapshot = context.engines.watch().borrow().clone();
    let mut stops = JoinSet::new();
    for (platform, instance) in snapshot.instances.into_values().flatten() {
        let context = Arc::clone(context);
        stops.spawn(async move {
            let space = Id::from_uuid(instance.labels.space);
            let worker = Worker::new(context, space, Arc::default());
            let status = worker.status();
            let found = [(platform, instance.clone())];
            if let Err(Failure(why)) = worker.stop_instance(&instance, &status, &found).await.result
            {
                tracing::error!(%space, why, "stopping a space failed");
                return;
            }
            worker.record(Event::StoppedWithServer).await.ok();
        });
    }
    while stops.join_next().await.is_some() {}
}
