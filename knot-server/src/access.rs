//! What the HTTP API, ports and the SSH gateway share: identifying callers, permissions, lookups by
//! name or id, streams to the agents of spaces, and the server's state, [`App`].
//!
//! `api`, `ports` and `ssh` build on this module. It uses none of them.

pub(crate) mod agent_stream;
mod app;
pub mod auth;
mod caller;
mod client_address;
mod cluster;
pub(crate) mod cookies;
mod drain;
pub(crate) mod failover;
mod features;
mod index;
mod isolation;
pub(crate) mod lookup;
pub(crate) mod names;
pub(crate) mod openid;
pub(crate) mod passkeys;
pub(crate) mod permissions;
mod problem;
pub(crate) mod provider_accounts;
pub(crate) mod quota;
mod restored;
mod revocation;
pub(crate) mod sealed_cookie;
pub(crate) mod second_factor;
pub(crate) mod start;
pub mod users;
mod validation_cache;

pub use agent_stream::{AgentConnector, AgentReader, AgentWriter, ReachError};
pub use app::{App, Inner, Parts, PortSettings};
pub(crate) use caller::{Caller, Rights, rights};
pub(crate) use client_address::client_address;
pub use client_address::{Network, ParseNetworkError};
pub(crate) use cluster::left_on_drained;
pub use cluster::{ClusterControl, JoinTokenError, Reachability};
pub(crate) use drain::DrainReason;
pub(crate) use features::{Feature, TurnedOff, check_feature, starts_on_connect, template};
pub(crate) use isolation::{check_author, check_isolation, isolation, may_enter};
pub(crate) use lookup::Lookup;
pub(crate) use permissions::may_see;
pub use problem::{Code, Problem, SourceLocation};
pub use restored::RestoreGate;
