//! Servers as each other's backup store. A home writes its usual repositories to the disk of a *keeper*.
//!
//! This module moves and stores objects. [`Repositories`](crate::volumes::Repositories) gives them a meaning.

mod allowance;
mod client;
mod disk;
mod error;
mod files;
mod keeper;
mod messages;
mod mirror;
mod names;
mod records;
mod room;
mod settings;
mod store;

pub use self::{
    allowance::{Allowance, Spent},
    client::{Stream, Transport},
    error::{Error, Fault},
    keeper::Keeper,
    names::{Place, keeper_of, repository_name},
    records::{announce_start, is_gone, is_handed_over, publish_status, status},
    room::Limits,
    settings::{Mode, are_on, mode, passwords, replace_compromised_key, set_enabled},
};
pub(crate) use self::{
    client::{Access, Client},
    messages::{Operation, State},
    names::{Name, removal_of},
    records::{handed_over, left_by_removed, publish_gone, publish_handed_over},
    store::destination,
};

/// How soon pruning must free room on a keeper.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// Unused data is marked, and a later pruning deletes it.
    Routine,
    /// Unused data is deleted at once.
    Full,
}
