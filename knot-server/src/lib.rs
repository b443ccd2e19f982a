//! The server: puts its parts together, and runs them.
//!
//! [`node`] runs one server, [`dev`] runs whole clusters, and [`routes`] has everything that a server serves over HTTP.
//! The other modules export the parts, which are crates of their own.
//! `docs/src/architecture.md` lists them.

#![forbid(unsafe_code)]

mod compat;
pub mod dev;
pub mod node;
mod parts;
pub mod routes;

pub use parts::*;
