//! What operators work with: the configuration, the data directory, the control socket, and restores.

#![forbid(unsafe_code)]

pub mod config;
pub mod control;
pub mod data;
pub mod expiry;
pub mod https;
mod migrations;
pub mod recovery;
pub mod systemd;
pub mod unix_user;
