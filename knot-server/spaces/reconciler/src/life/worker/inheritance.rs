//! Carries out the [`Inheritance`] of an undeleted space's files, so that they are backed up and archived like any others.
//!
//! Whatever else this server has under the earlier ids, and no backup has, becomes an archive of the space. That depends
//! on nothing that an undelete writes, and each step can be repeated.

use knot_backups::volumes::lineage;
use knot_core::{id::Id, model::Space};
use knot_facts::{
    backups::inheritance::{Inheritance, last_holding},
    failure::Failure,
    indexes::volumes_of,
    volumes::is_awaited,
};
use knot_records::SpaceStatus;

use super::{Worker, decide::Observation};
use crate::{backups, files::volumes, record::FilesEvent};

/// The state of an inheritance.
pub(super) enum Progress {
    /// This server has had no files of the space under an earlier id.
    NoFiles,
    NotDue,
    /// It must be tried again. The space does not wait for it.
    Pending,
    /// The space waits for this reason, because new files on this server would end the inheritance of the old ones.
    Blocking(String),
    /// The record has changed.
    Done,
}

impl Worker {
    pub(super) async fn claim_inheritance(&mut self, seen: &Observation) -> Progress {
        let (replica, me) = (&self.context.replica, seen.me);
        let Some(space) = &seen.space else { return Progress::NoFiles };
        let Some(before) = space.predecessor() else { return Progress::NoFiles };
        if space.placement.server == me && is_awaited(replica, space) {
            let why = "the home has not received all of the undelete: if the server that did it is lost, restore a backup";
            return Progress::Blocking(why.to_owned());
        }
        let Some((_, held)) = last_holding(replica, before, me) else { return Progress::NoFiles };
        if seen.unreadable {
            return Progress::NotDue;
        }
        if !seen.freshness.may_act() {
            return Progress::Pending;
        }
        let Some(earlier) = Inheritance::of(replica, space, me) else {
            return Box::pin(self.claim_archives(seen, before, held.driver)).await;
        };
        let is_blocking = earlier.is_replaced && space.placement.server == seen.me;
        // Until the deleted space is gone, its last backup needs the files. A user waits for no peer.
        let is_ready =
            (seen.is_certain || is_blocking) && volumes::is_gone(&self.context, earlier.from);
        if is_blocking && !is_ready {
            let why = "the home is still backing up the files from before the deletion";
            return Progress::Blocking(why.to_owned());
        }
        let result = Box::pin(self.inherit(earlier, before, is_ready)).await;
        if let Err(Failure(why)) = result {
            tracing::warn!(space = %self.space, why, "taking over the files of a deleted space failed");
            let why = format!("setting aside the files from before the deletion failed: {why}");
            return if is_blocking { Progress::Blocking(why) } else { Progress::Pending };
        }
        if is_blocking && seen.instances.is_some() {
            // The plan may wait for a start with this step. It repeats one that fails.
            let status = self.status();
            Box::pin(self.archive(space, &status)).await.ok();
        }
        if is_ready { Progress::Done } else { Progress::Pending }
    }

    /// Takes over the failures, and the files too if they are ready.
    async fn inherit(
        &self,
        Inheritance { from, term, status, record, .. }: Inheritance,
        before: Id<Space>,
        is_ready: bool,
    ) -> Result<(), Failure> {
        // First, because a start ends the inheritance.
        backups::inherit_failures(&self.context, self.space, record).await?;
        if !is_ready {
            return Ok(());
        }
        volumes::pass_to(&self.context, self.space).await?;
        // The home directory may have got part of the way.
        let mut ids = Vec::from_iter(
            lineage::ids(&self.context.replica, before).take_while(|id| *id != from),
        );
        ids.push(from);
        for id in ids {
            volumes::homes::inherit_from(&self.context, id, self.space).await?;
        }
        let event = FilesEvent::Inherited { term, driver: status.driver, basis: status.basis };
        Ok(self.record(event.into()).await?)
    }

    /// Takes over the archives of the earlier ids. Repeats that when the space gets volumes, to which further ones pass.
    async fn claim_archives(
        &mut self,
        seen: &Observation,
        before: Id<Space>,
        driver: String,
    ) -> Progress {
        let count = Some(volumes_of(&self.context.replica, self.space).len());
        if self.adopted_with == count {
            return Progress::NotDue;
        }
        // Until a deleted space is gone, its last backup can still succeed.
        let is_ready = seen.is_certain
            && lineage::ids(&self.context.replica, before)
                .all(|id| volumes::is_gone(&self.context, id));
        if !is_ready {
            return Progress::Pending;
        }
        let is_home = seen.space.as_ref().is_some_and(|space| space.placement.server == seen.me);
        if let Err(Failure(why)) = self.adopt(is_home, driver).await {
            tracing::warn!(space = %self.space, why, "taking over the archives of a deleted space failed");
            return Progress::Pending;
        }
        self.adopted_with = count;
        Progress::Done
    }

    async fn adopt(&self, is_home: bool, driver: String) -> Result<(), Failure> {
        let context = &self.context;
        // Apart from the home, only a server with a record of the space backs anything up.
        if !is_home && context.replica.record::<SpaceStatus>(self.space, context.me).is_none() {
            self.record(FilesEvent::Inherited { term: 0, driver, basis: None }.into()).await?;
        }
        volumes::pass_to(context, self.space).await?;
        volumes::homes::archive_left_behind(context, self.space).await?;
        backups::close_earlier_sets(context, self.space).await
    }
}
