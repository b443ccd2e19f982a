//! The state of a space that servers observe and publish.

use knot_core::{
    KeyFingerprint,
    agent::{PlannedStop, query::Work},
    clock::Timestamp,
    generation::Generation,
    model::{ObservedState, Run},
};
use serde::{Deserialize, Serialize};

use crate::{Audience, CauseKind, FilesStatus, SpaceNotice, StartBasis, WorkspaceStatus};

/// The state of a space that its home publishes, as the record about the `Space` document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpaceStatus {
    /// The observed state.
    pub state: ObservedState,
    /// The start of this state, by the home's clock.
    pub since: Timestamp,
    /// The newest generation that was started.
    pub generation: Generation,
    /// The template's config hash with which that generation was started.
    pub config_hash: String,
    /// The driver that runs the space.
    pub driver: String,
    /// The cause, if the state is `failed`.
    pub cause: Option<String>,
    /// The kind of that cause. Releases up to 0.2 do not write it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause_kind: Option<CauseKind>,
    /// The key of the running generation's agent. Servers accept no other.
    pub agent: Option<KeyFingerprint>,
    /// The start time of the newest generation, by the home's clock.
    #[serde(default)]
    pub started: Timestamp,
    /// When that generation's instance had started, by the home's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provisioned: Option<Timestamp>,
    /// When that generation was first ready for users, by the home's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready: Option<Timestamp>,
    /// The result of the newest generation's health checks; `None` without a health check.
    #[serde(default)]
    pub health: Option<SpaceHealth>,
    /// The notices about what the home did, or waits for. Releases up to 0.2 do not write them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<SpaceNotice>,
    /// All notices as one message for users. Homes of every version write it.
    #[serde(default)]
    pub notice: Option<Notice>,
    /// Number of times in a row that the home restarted the space because it was unhealthy or had
    /// crashed.
    #[serde(default)]
    pub restarts: u64,
    /// The time of the next retry after a failure, by the home's clock; `None` if there is none.
    #[serde(default)]
    pub retry: Option<Timestamp>,
    /// The point up to which the home has applied the schedule.
    #[serde(default)]
    pub schedule: Option<ScheduleCursor>,
    /// Whether the newest generation has a shutdown script, so that stopping it takes longer.
    #[serde(default)]
    pub has_shutdown: bool,
    /// The index that a shared engine had given to the space's last event when this record was
    /// written; 0 if the engine has no such index.
    #[serde(default)]
    pub engine_index: u64,
    /// The state seen by a server that stands in for the unreachable home on a shared engine.
    #[serde(default)]
    pub stand_in: Option<StandInStatus>,
    /// The size of the space's files in bytes, as its agent last reported it; updated only after
    /// larger changes.
    #[serde(default)]
    pub disk: u64,
    /// The number above which the next generation must be. A rebuilt database may have forgotten
    /// starts, so the home then skips numbers.
    #[serde(default)]
    pub skipped_to: u64,
    /// This server's part in restoring or moving the space's files.
    #[serde(default, skip_serializing_if = "FilesStatus::is_empty")]
    pub files: FilesStatus,
    /// The time limit of the newest generation's startup script in seconds, if the template set one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub startup_timeout: Option<u64>,
    /// Whether the instance was left running when its startup script failed, so that users can
    /// enter it. Only counts while the state is `failed`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub left_running: bool,
    /// Why the newest generation's main command could not start, or how it failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command_failure: Option<String>,
    /// Why the home restarts the space by itself, or has done so for the newest generation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart_reason: Option<String>,
    /// Whether the newest generation's agent should be connected, but has reached no server for some
    /// time. Stays set if the start has failed for this reason.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub agent_missing: bool,
    /// The set-up of the newest generation, if the space has a repository, services or dotfiles.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workspace: Option<Box<WorkspaceStatus>>,
    /// The last stop that the home has planned. Read it with [`SpaceStatus::planned_stop`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop: Option<PlannedStop>,
    /// The work in the checkout when this generation stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub work: Option<(Generation, Work)>,
    /// The version of the files in which `work` was counted: the number of edits without a start, and the engine's id
    /// of a reattached checkout. Older versions do not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub work_files: Option<(u64, Option<uuid::Uuid>)>,
    /// The times from which the home counts towards the deletion of the space.
    #[serde(default, skip_serializing_if = "Countdowns::is_empty")]
    pub countdowns: Countdowns,
    /// The last destinations that the space's gate has refused, each as `HOST:PORT`, the newest last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<String>,
    /// The config hash of the last generation before the newest one that was ready for users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier_config_hash: Option<String>,
    /// The rights and settings of the newest generation, once it has an instance. Releases up to 0.2 do not write them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub basis: Option<Box<StartBasis>>,
    /// How often the home has refused to restart the newest generation. A notice has the last reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused_restarts: Option<u64>,
    /// Whether the newest generation has neither secret values of its owner nor the owner's network, so that guests
    /// may enter it without the owner's consent. Releases up to 0.4 do not write it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fits_guests: bool,
    /// The users of the newest generation. Releases up to 0.4 do not write them.
    #[serde(default, skip_serializing_if = "Audience::is_empty")]
    pub audience: Audience,
    /// The home directory that the image of the last start has named for the user. Releases up to 0.4 do not write it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_home: Option<String>,
    /// The last generation that was ready for users, if that is not the newest one. Releases up to 0.4 do not write it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier_run: Option<Generation>,
}

/// The times from which a home counts towards the deletion of a space, by its own clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Countdowns {
    /// When the home first saw the space with a time to live.
    pub living: Option<Timestamp>,
    /// Since when the space is stopped under a template with `delete_after`, and that value in seconds.
    pub unused: Option<(Timestamp, u64)>,
}

impl Countdowns {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl SpaceStatus {
    /// Returns the fields that knot-core reads for the links of agents.
    fn run(&self) -> Run {
        let Self { state, generation, agent, skipped_to, left_running, stop, .. } = *self;
        Run { state, generation, agent, skipped_to, left_running, stop }
    }

    /// See [`Run::planned_stop`].
    pub fn planned_stop(&self) -> Option<PlannedStop> {
        self.run().planned_stop()
    }

    /// See [`Run::is_usable`].
    pub fn is_usable(&self) -> bool {
        self.run().is_usable()
    }

    /// Returns the last generation that was ready for users on this server; the default one if none was.
    pub fn last_run(&self) -> Generation {
        self.earlier_run.unwrap_or(self.generation)
    }

    /// Returns the last term in which the space had files on this server; `None` if it never had.
    pub fn files_term(&self) -> Option<u64> {
        let has_files = self.generation.n > 0 || self.files.installed > 0;
        has_files.then_some(self.generation.term.max(self.files.installed))
    }

    /// Returns whether the server has only stood in for the home, and never run the space itself.
    pub fn is_stand_in_only(&self) -> bool {
        self.stand_in.is_some() && self.generation.n == 0 && self.state == ObservedState::Created
    }
}

/// Something users should know about a space whose state is as expected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// The subject of the notice; programs decide by this field.
    pub kind: NoticeKind,
    /// The notice itself, for users.
    pub message: String,
}

impl Notice {
    /// Creates a notice.
    pub fn new(kind: NoticeKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }
}

/// What a [`Notice`] is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NoticeKind {
    /// The home started or stopped the space on its own, for example by a schedule.
    Automatic,
    /// The start waits for something, such as another space or an agent that users start themselves.
    Waiting,
    /// Another partition manages the space on an engine that servers share.
    ManagedElsewhere,
    /// The outcome of a restore or a move. It stays until users stop the space.
    Outcome,
    /// A kind from a newer version.
    #[serde(other)]
    Unknown,
}

/// The state of a space on a shared engine, as seen by a stand-in for its home.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandInStatus {
    /// The observed state.
    pub state: ObservedState,
    /// The start of this state, by the stand-in's clock.
    pub since: Timestamp,
    /// The generation on the engine.
    pub generation: Generation,
    /// The engine's index of the last event. Of several records, the one with the highest index is
    /// valid.
    pub engine_index: u64,
    /// A message for users.
    pub message: Option<String>,
}

/// The result of a space's health checks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpaceHealth {
    /// Whether the space is healthy.
    pub healthy: bool,
    /// The time of the last change, by the home's clock.
    pub since: Timestamp,
    /// The output of the check that decided the result.
    pub message: String,
}

/// The point up to which a schedule has been applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleCursor {
    /// The schedule and its time zone as one string. If they change, the new schedule applies from
    /// when the home first reads it.
    pub rule: String,
    /// All starts and stops up to this time are done, by the home's clock.
    pub processed_until: Timestamp,
}

#[cfg(test)]
mod tests {
    use knot_core::wire;

    use super::*;

    #[test]
    fn knot_core_reads_its_fields_from_the_whole_record() {
        let failed = SpaceStatus {
            state: ObservedState::Failed,
            generation: Generation { term: 2, n: 3 },
            skipped_to: 4,
            left_running: true,
            ..SpaceStatus::default()
        };
        for status in [failed, SpaceStatus::default()] {
            assert_eq!(wire::decode::<Run>(&wire::encode(&status).unwrap()).unwrap(), status.run());
        }
    }
}
