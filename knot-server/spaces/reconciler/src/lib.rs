//! The reconciler: the home of a space moves it from its observed state to its desired state.
//!
//! [`plan`] computes the next step as a pure function. A worker for each space carries the step out
//! on a driver and reports the result to this server's [`record`]. Any server may change the desired
//! state; only the home acts on it.

mod affected;
pub mod backups;
mod basis;
mod builds;
pub mod confinement;
mod context;
pub mod current;
pub mod desired_changes;
pub mod editor;
mod editor_copies;
pub mod engines;
pub mod expiry;
mod failure;
mod features;
mod files;
pub mod freshness;
mod helpers;
pub mod home_queries;
pub mod host_policy;
mod images;
pub mod indexes;
pub mod journal;
pub mod logs;
mod mask;
mod masks;
mod outbound;
mod persistence;
pub mod placement;
pub mod plan;
pub mod policy;
pub mod port_variables;
pub mod protections;
pub mod record;
pub mod rendezvous;
pub mod reserved;
pub mod resolved_template;
pub mod restart;
pub mod schedule;
pub mod secrets;
mod service;
pub mod setbacks;
pub mod stale;
pub mod stand_in;
pub mod stored;
mod survey;
mod systems;
pub mod tally;
mod transfer;
pub mod trials;
pub mod usage;
mod volumes;
pub mod worker;
mod workspace;

use std::time::Duration;

pub use engines::Engines;
pub use knot_devcontainer::as_harmless;
pub use persistence::persistent_paths;
pub use service::Service;
pub use survey::last_backup;
pub use systems::resets;
pub use transfer::{CopyRequest, ImageRequest};
pub use volumes::{OldArchives, engine_id};

/// Settings for running spaces.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Maximum time to start a container, including the image download.
    pub start_deadline: Duration,
    /// Time that a container has to exit before it is killed.
    pub stop_grace: Duration,
    /// How long the volumes of a deleted space are retained.
    pub volume_retention: Duration,
    /// Whether to stop all spaces when the server stops. Their desired state does not change, so
    /// they start again with the server.
    pub stop_on_exit: bool,
    /// The memory that this server offers to spaces, in bytes.
    pub memory: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            start_deadline: Duration::from_secs(15 * 60),
            stop_grace: Duration::from_secs(10),
            volume_retention: Duration::from_secs(24 * 60 * 60),
            stop_on_exit: false,
            memory: machine_memory(),
        }
    }
}

fn machine_memory() -> u64 {
    let machine = rustix::system::sysinfo();
    u64::try_from(u128::from(machine.totalram) * u128::from(machine.mem_unit)).unwrap_or(u64::MAX)
}
