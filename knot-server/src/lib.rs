//! The server: puts its parts together, and runs them.
//!
//! [`node`] runs one server, [`dev`] runs whole clusters, and [`routes`] has everything that a server serves over HTTP.
//! The parts are crates of their own, which `docs/src/architecture.md` lists.

#![forbid(unsafe_code)]

pub mod dev;
pub mod node;
pub mod routes;
