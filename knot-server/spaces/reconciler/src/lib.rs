//! The reconciler: the home of a space moves it from its observed state to its desired state.
//!
//! [`plan`] computes the next step as a pure function. A worker for each space carries the step out
//! on a driver and reports the result to this server's [`record`]. Any server may change the desired
//! state; only the home acts on it.

mod affected;
pub mod backups;
mod basis;
mod builds;
mod context;
pub mod desired_changes;
mod editor_copies;
pub mod engines;
mod features;
mod files;
mod helpers;
pub mod home_queries;
mod images;
pub mod logs;
mod masks;
mod measure;
mod outbound;
pub mod plan;
pub mod policy;
pub mod protections;
pub mod record;
pub mod restart;
pub mod schedule;
mod service;
pub mod stand_in;
mod survey;
mod transfer;
pub mod trials;
pub mod usage;
mod volumes;
pub mod worker;
mod workspace;

pub use engines::Engines;
pub use service::Service;
pub use transfer::{CopyRequest, ImageRequest};
