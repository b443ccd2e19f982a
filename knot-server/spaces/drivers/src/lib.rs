//! A [driver](knot_reconciler::drivers) for each platform, and their settings.
//!
//! The drivers install the agent, so this crate embeds it.

mod archive;
pub mod config;
pub mod docker;
mod fence;
mod local;
mod locks;
mod manual;
mod netlink;
mod nftables;
mod nomad;
pub mod outbound_settings;
pub mod setting;

pub use self::{
    archive::Archive,
    docker::Docker,
    local::{
        Isolation, IsolationError, IsolationSettings, Level, Local, ParseIsolationError,
        ParseUserRangeError, RequiredIsolation, UserRange, launcher,
    },
    manual::Manual,
    nomad::{Csi as NomadCsi, Nomad, Settings as NomadSettings, Tls as NomadTls},
};
