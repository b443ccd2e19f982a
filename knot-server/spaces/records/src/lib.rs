//! The records that servers publish about themselves, spaces, volumes and backups.
//!
//! A record has one writer and no history, and servers of other releases read it. So a new field needs `#[serde(default)]`.

mod aside;
mod audience;
mod backups;
mod basis;
mod disk;
mod files;
mod keeper;
mod notices;
mod remedy;
mod server;
mod services;
mod space;
mod systems;
mod volume;
mod workspace;

pub use aside::{AsideReason, AsideRecord, AsideSet, Saving};
pub use audience::Audience;
pub use backups::{
    BackupCommands, BackupFailure, BackupProgress, BackupReason, OldFiles, Shortage, Snapshot,
    SnapshotGaps, SpaceBackups,
};
pub use basis::StartBasis;
pub use disk::DiskRecord;
pub use files::{FilesStatus, Incoming, Stage};
pub use keeper::KeeperStatus;
pub use notices::{
    CauseKind, NoticeLifetime, NoticeTopic, SetupProblem, SetupProblemKind, SpaceNotice,
};
pub use remedy::Remedy;
pub use server::{EngineNode, LocalIsolation, NetworkStatus, NodeTrouble, Outage, ServerStatus};
pub use services::{ServicePhase, ServiceStatus};
pub use space::{
    Countdowns, Notice, NoticeKind, ScheduleCursor, SpaceHealth, SpaceStatus, StandInStatus,
};
pub use systems::{DormantSystem, SystemsStatus};
pub use volume::VolumeStatus;
pub use workspace::{Omission, WorkspaceStatus};
