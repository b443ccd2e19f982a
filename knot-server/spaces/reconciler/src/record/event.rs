//! Everything that can happen to the record of a space.

use std::collections::BTreeSet;

use knot_core::{
    agent::{PlannedStop, query::Work, workspace::WorkspaceReport},
    clock::Timestamp,
    generation::Generation,
    id::Id,
    model::{ObservedState, Placement, User},
    net::KeyFingerprint,
};
use knot_engine::Platform;
use knot_records::{
    Audience, CauseKind, Countdowns, Incoming, NoticeTopic, ScheduleCursor, SpaceNotice,
    StandInStatus, StartBasis, SystemsStatus, WorkspaceStatus,
};

use crate::plan::Cause;

/// Something that this server has done or seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// The start of a generation has begun.
    StartBegun(Start),
    /// The home's set-up has come this far; `None` if the space needs none.
    SetUp(Option<Box<WorkspaceStatus>>),
    /// The generation is about to get its secrets and its network: whether guests may enter it without a consent.
    Equipped { fits_guests: bool },
    /// The image of the generation names this home directory for the user.
    UserHomeFound(String),
    /// The generation is about to get previous changes or unused volumes.
    OldFilesMounted,
    /// The generation is about to get secrets or powers that are only for the users of its template.
    ReservedGiven,
    /// These users have become guests while the generation runs.
    GuestsAdded(BTreeSet<Id<User>>),
    /// The instance runs, with the volumes that are named after this placement.
    Provisioned {
        platform: Platform,
        volumes: Placement,
        startup_timeout: Option<u64>,
        basis: Box<StartBasis>,
    },
    /// The start has ended without an instance.
    StartFailed { kind: CauseKind, why: String, retry: Option<Timestamp> },
    /// The space has reached this state without a failure.
    Entered(ObservedState),
    /// The plan has failed the space. `restart_reason` is set if the retry follows a crash.
    Failed { cause: Cause, why: String, retry: Option<Timestamp>, restart_reason: Option<String> },
    /// Something outside the space has ended its instance. Without a `failure`, the space restarts at once.
    Interrupted { reason: String, failure: Option<String>, retry: Option<Timestamp> },
    /// The home has refused to restart the running generation. The notice says why.
    RestartRefused(SpaceNotice),
    /// A step has failed, and the worker will repeat it.
    StepFailed(CauseKind, String),
    /// The server has stopped the instance, because the server itself stops.
    StoppedWithServer,

    /// The home has started or stopped the space by itself.
    DesiredSet { reason: String, schedule: Option<ScheduleCursor> },
    /// The home has stopped the space, because it was filling the disk of the database.
    StoppedForDisk,
    /// The home has applied the schedule up to this point.
    ScheduleApplied(Option<ScheduleCursor>),
    /// The time of the next automatic stop has changed.
    StopPlanned(Option<PlannedStop>),
    /// A countdown towards the deletion has begun or ended.
    Counted(Countdowns),
    /// The record has times that now lie in the future.
    ClockSetBack,

    /// The result of the health check has changed: whether the space is healthy, and the check's output.
    HealthChanged(Option<(bool, String)>),
    /// The space has been healthy for so long that its restarts no longer count.
    Stabilised,
    /// The main command could not start, or has failed.
    CommandFailed(String),
    /// The agent has reported its part of the set-up.
    WorkspaceReported(Box<WorkspaceReport>),
    /// The agent is missing, or is no longer missing.
    AgentMissing(bool),
    /// The gate has last refused these destinations.
    Refused(Vec<String>),
    /// The space's files have this size, in bytes.
    DiskMeasured(u64),
    /// Something has happened to the space's volumes or systems.
    Files(FilesEvent),

    /// Users should know this.
    Noted(SpaceNotice),
    /// Of this topic, exactly these notices hold now.
    Checked(NoticeTopic, Vec<SpaceNotice>),

    /// The home has seen the job on a shared engine. The notice says that another partition manages the job.
    JobSeen(Option<SpaceNotice>),
    /// This server has seen this state as a stand-in, or no longer stands in.
    StoodIn(Option<StandInStatus>),

    /// A restored server has found an instance that was started after its backup.
    Adopted(Platform, Generation),
    /// A restored server recovers a space that its engine no longer has. The notice says with which files.
    Recovered(SpaceNotice),
    /// A rebuilt database may have forgotten up to this number of starts.
    GenerationsSkipped(u64),
}

impl Event {
    /// Returns whether the worker has compared the state with the engine. Only then may the record claim the shared
    /// engine's index, which overrules stand-ins.
    pub(super) fn confirms_state(&self) -> bool {
        !matches!(
            self,
            Self::Files(_)
                | Self::SetUp(_)
                | Self::Equipped { .. }
                | Self::UserHomeFound(_)
                | Self::OldFilesMounted
                | Self::ReservedGiven
                | Self::GuestsAdded(_)
                | Self::Adopted(..)
                | Self::Recovered(_)
        )
    }
}

/// A generation that begins to start. The values from its template are empty if that is not available.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Start {
    pub(crate) generation: Generation,
    pub(crate) agent: Option<KeyFingerprint>,
    /// Whether the home restarts the space by itself.
    pub(crate) is_retry: bool,
    /// Whether users have allowed empty volumes in place of missing ones.
    pub(crate) may_start_empty: bool,
    pub(crate) driver: String,
    pub(crate) config_hash: String,
    pub(crate) startup_timeout: Option<u64>,
    pub(crate) has_shutdown: bool,
    /// Whether the space is apart from its owner's others.
    pub(crate) is_apart: bool,
    pub(crate) audience: Audience,
}

/// Something that has happened to the files of a space.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FilesEvent {
    /// A set of new volumes has come this far.
    Progressed(Incoming),
    /// This set becomes the space's volumes.
    Installed(Incoming),
    /// An undeleted space has the files that it last used in this term, under an earlier id. The basis names their owner.
    Inherited { term: u64, driver: String, basis: Option<Box<StartBasis>> },
    /// The home directory of this set is in place.
    HomeInstalled(Placement),
    /// This set is no longer incoming.
    Discarded(Placement),
    /// The space has stopped for this move.
    StoppedForMove(Placement),
    /// The volumes with these names have disappeared.
    Missing(Vec<String>),
    /// The space has got these systems.
    Systems(SystemsStatus),
    /// The changes to the space's own system have this size, in bytes.
    ChangesMeasured(u64),
    /// The changes to the systems of its services have this size, in bytes.
    ServicesMeasured(u64),
    /// This generation has left this work in this version of the files.
    WorkLeft(Generation, Work, knot_facts::work::FilesVersion),
}

impl From<FilesEvent> for Event {
    fn from(event: FilesEvent) -> Self {
        Self::Files(event)
    }
}
