//! What the API and the pages show: documents and records, converted to the types of [`knot_api`].
//!
//! Each resource has a module. [`feed`] keeps the views that event streams and long lists share.

#![forbid(unsafe_code)]

pub mod activity;
pub mod editor;
pub mod feed;
pub mod groups;
pub mod keys;
pub mod limits;
mod line_diff;
pub mod live;
pub mod offers;
pub mod ports;
pub mod providers;
pub mod roles;
pub mod secrets;
pub mod servers;
pub mod services;
pub mod spaces;
pub mod status;
pub mod templates;
pub mod terminals;
pub mod users;
pub mod variables;
pub mod volumes;
