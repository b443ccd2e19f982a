//! The reconciler: the home of a space moves it from its observed state to its desired state.
//!
//! [`plan`] computes the next step as a pure function. A worker for each space carries the step out
//! on a driver and reports the result to this server's [`record`]. Any server may change the desired
//! state; only the home acts on it.
//!
//! Each directory uses only those before it: `plan`, `context`, `migrations`, `record`, `files`, `images`, `backups`,
//! `setup` and `life`.
//! [`Service`] runs them all. `knot-facts` has the facts that any server reads.

mod backups;
pub mod context;
mod files;
pub mod home_queries;
mod images;
pub mod life;
mod migrations;
pub mod plan;
pub mod record;
mod service;
mod service_commands;
mod setup;

pub use self::{
    context::engines::Engines, images::ImageRequest, life::transfer::CopyRequest, service::Service,
};
