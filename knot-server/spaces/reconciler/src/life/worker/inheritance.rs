//! Carries out the [`Inheritance`] of an undeleted space's files, so that they are backed up and archived like any others.

use knot_core::{id::Id, model::Space};
use knot_facts::{backups::inheritance::Inheritance, failure::Failure};

use super::{Worker, decide::Observation};
use crate::{backups, files::volumes, record::FilesEvent};

/// The state of an inheritance.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    NotDue,
    /// It must be tried again. The space does not wait for it.
    Pending,
    /// The record has changed.
    Done,
}

impl Worker {
    pub(super) async fn claim_inheritance(&self, seen: &Observation) -> Progress {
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
        let result = Box::pin(self.inherit(earlier, before, seen.is_certain)).await;
        result.unwrap_or_else(|Failure(why)| {
            tracing::warn!(space = %self.space, why, "taking over the files of a deleted space failed");
            Progress::Pending
        })
    }

    async fn inherit(
        &self,
        Inheritance { from, term, status, record, .. }: Inheritance,
        before: Id<Space>,
        is_certain: bool,
    ) -> Result<Progress, Failure> {
        // First, because a start ends the inheritance.
        backups::inherit_failures(&self.context, self.space, record).await?;
        // Until the deleted space is gone, its last backup needs the files.
        if !is_certain || !volumes::is_gone(&self.context, from) {
            return Ok(Progress::Pending);
        }
        volumes::pass_to_undeleted(&self.context).await?;
        volumes::homes::inherit_from(&self.context, before, self.space).await?;
        let event = FilesEvent::Inherited { term, driver: status.driver, basis: status.basis };
        self.record(event.into()).await?;
        Ok(Progress::Done)
    }
}
