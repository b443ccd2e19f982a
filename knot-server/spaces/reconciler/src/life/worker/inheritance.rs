//! Carries out the [`Inheritance`] of an undeleted space's files, so that they are backed up and archived like any others.

use knot_backups::volumes::lineage;
use knot_core::{id::Id, model::Space};
use knot_facts::{backups::inheritance::Inheritance, failure::Failure};

use super::{Worker, decide::Observation};
use crate::{backups, files::volumes, record::FilesEvent};

/// The state of an inheritance.
pub(super) enum Progress {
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
        let Some(space) = seen.space.as_ref().filter(|_| !seen.unreadable) else {
            return Progress::NotDue;
        };
        let (Some(earlier), Some(before)) =
            (Inheritance::of(&self.context.replica, space, seen.me), space.predecessor())
        else {
            return Progress::NotDue;
        };
        if !seen.freshness.may_act() {
            return Progress::Pending;
        }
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
        volumes::declare_left_behind(&self.context, from, self.space).await?;
        volumes::pass_to_undeleted(&self.context).await?;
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
}
