//! The server: what it serves over HTTP, SSH and its control socket, and how it is put together.
//!
//! From bottom to top: [`access`] has what all users' requests share, [`pages`] renders HTML, [`ports`] and `ssh` connect
//! users to spaces, [`api`] has the handlers, and [`node`] runs all of it. [`dev`] runs whole clusters.

#![forbid(unsafe_code)]

pub mod access;
pub mod activity;
pub mod api;
pub mod backups;
pub mod config;
pub mod control;
pub mod data;
pub mod dev;
pub mod health;
pub mod https;
pub mod metrics;
pub mod node;
pub mod notifications;
pub mod pages;
pub mod ports;
pub mod recovery;
mod ssh;
pub mod telemetry;
pub mod undo;
