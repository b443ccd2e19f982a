//! The state of a server, and who may use it.
//!
//! [`auth`] checks credentials, [`app`] is the server's state, and [`access`] decides who may do what.

#![forbid(unsafe_code)]

pub mod access;
pub mod app;
pub mod auth;
pub mod display;
pub mod host;
pub mod lag;
pub mod listen;
mod migrations;
pub mod names;
pub mod problem;
pub mod table;
mod trigrams;
