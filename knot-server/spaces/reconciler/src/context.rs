//! The handles and helpers that all tasks of the home share.

pub(crate) mod attempt;
pub(crate) mod builds;
pub(crate) mod disk_stops;
pub mod engines;
pub(crate) mod given_secrets;
pub(crate) mod helpers;
pub mod logs;
pub(crate) mod outbound;
pub(crate) mod own_images;
pub(crate) mod pauses;
pub(crate) mod places;
pub mod relay;
pub(crate) mod rounds;
pub(crate) mod service_logs;
pub(crate) mod task;
pub mod usage;

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use knot_backups::volumes::Repositories;
use knot_core::{
    id::{Id, ServerId},
    model::Space,
    net::Net,
    replica::Replica,
};
use knot_facts::{Options, editor::Archives, freshness::DataFreshness, journal::Journals};
use tokio::sync::{Mutex, Semaphore, watch};
use tokio_util::sync::CancellationToken;

use self::{builds::Builds, engines::Engines, helpers::Helpers, logs::Logs, usage::Usages};

/// The handles and settings of a server for its spaces.
pub(super) struct Context {
    pub(super) me: ServerId,
    pub(super) options: Options,
    /// The data directory.
    pub(super) data: PathBuf,
    pub(super) replica: Replica,
    pub(super) net: Net,
    pub(super) engines: Engines,
    pub(super) editors: Archives,
    pub(super) helpers: Helpers,
    pub(super) backups: Repositories,
    pub(super) logs: Logs,
    pub(super) journals: Journals,
    pub(super) usages: Usages,
    pub(super) freshness: DataFreshness,
    /// Limits how many spaces are provisioned at the same time.
    pub(super) starts: Semaphore,
    pub(super) builds: Builds,
    /// Limits how many spaces that the home restarts by itself are starting at the same time.
    pub(super) revivals: Arc<Semaphore>,
    /// Limits how many spaces get the files of a backup at the same time.
    pub(super) restores: Semaphore,
    /// Limits how many spaces copy their files to this server at the same time.
    pub(super) moves: Semaphore,
    /// The streams with the files of spaces that move away.
    pub(super) departures: knot_core::net::lanes::Widenable,
    /// Held while the record of a volume, or of a space's backups or archives, is changed.
    pub(super) volumes: Mutex<()>,
    /// The names of the volumes that have disappeared from this server's engines, by space.
    pub(super) lost: watch::Sender<BTreeMap<Id<Space>, Vec<String>>>,
    pub(super) disk_stops: disk_stops::DiskStops,
    pub(super) pauses: pauses::Pauses,
    pub(super) stop: CancellationToken,
}
