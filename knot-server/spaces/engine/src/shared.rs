//! Shared engines: several servers use one engine, even while a partition separates them. This
//! module defines what each of them sees there, and which of them may change it.
//!
//! A space has one job on a shared engine. The job names the change of the space's `desired` field
//! that it serves, and a server may change the job only if it holds that change. A server acts on
//! the last change of the field that it holds, and never goes back to an earlier one when it learns
//! of more. So two servers that hold each other's changes act on the same one, and neither undoes
//! what the other has done.

use futures_util::future::BoxFuture;
use knot_core::id::ChangeHash;
use uuid::Uuid;

use super::{Instance, InstanceId, Labels, Platform, State};

/// What one query of an engine returns.
#[derive(Clone, Debug, Default)]
pub struct Inventory {
    /// The instances that carry this server's labels.
    pub instances: Vec<Instance>,
    /// On a shared engine, the jobs of all spaces of the cluster.
    pub jobs: Vec<Job>,
}

/// A space's job on a shared engine, whichever server created it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    /// The platform of the engine.
    pub platform: Platform,
    /// The engine's id of the job.
    pub id: InstanceId,
    /// Whose job it is.
    pub labels: Labels,
    /// The change of `desired` that the job serves; [`ChangeHash::TOMBSTONE`] for a deleted space.
    pub desired_change: Option<ChangeHash>,
    /// The job's state; `None` if it was stopped and nothing of it runs.
    pub state: Option<State>,
    /// The engine's index of the last change to the job.
    pub index: u64,
}

impl Job {
    /// Returns the instance that a stop would end, if any.
    #[must_use]
    pub fn instance(&self) -> Option<Instance> {
        let state = self.state.clone()?;
        Some(Instance { id: self.id.clone(), labels: self.labels.clone(), state })
    }

    /// Returns whether the job runs or is about to.
    #[must_use]
    pub fn is_live(&self) -> bool {
        matches!(self.state, Some(State::Created | State::Running))
    }
}

impl std::fmt::Display for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Labels { owner, generation, .. } = &self.labels;
        write!(f, "generation {generation} of server {}", owner.home)?;
        match self.desired_change {
            Some(ChangeHash::TOMBSTONE) => f.write_str(", for a deletion"),
            Some(change) => {
                let change = change.to_string();
                write!(f, ", for change {}", change.get(..8).unwrap_or(&change))
            }
            None => Ok(()),
        }
    }
}

/// The changes to the desired state of spaces that this server holds.
pub trait DesiredChanges: Send + Sync {
    /// Returns the change that set the space's current `desired` value, or
    /// [`ChangeHash::TOMBSTONE`] if the space is deleted. Returns `None` if the space is unknown,
    /// or if the field was never set.
    fn newest(&self, space: Uuid) -> BoxFuture<'_, Option<ChangeHash>>;

    /// Returns whether this server holds a change. A server with the space's tombstone holds all
    /// its changes.
    fn holds(&self, space: Uuid, change: ChangeHash) -> BoxFuture<'_, bool>;
}
