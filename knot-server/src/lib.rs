//! The server: what it serves over HTTP, SSH and its control socket, and how it is put together.
//!
//! From bottom to top: [`auth`] checks credentials, [`app`] is the server's state, and [`access`] decides who may do
//! what. `templates`, `spaces` and [`accounts`] have the rules. [`ports`], `ssh`, `scim`, the [`api`] and the [`pages`]
//! share them. [`node`] runs all of it, and [`dev`] runs whole clusters.

#![forbid(unsafe_code)]

pub mod access;
pub mod accounts;
pub mod activity;
pub mod api;
pub mod app;
pub mod auth;
pub mod backups;
mod cluster;
mod compat;
pub mod config;
pub mod control;
pub mod data;
pub mod dev;
mod display;
pub mod health;
pub mod html;
pub mod http;
pub mod https;
mod lag;
mod listen;
mod merge;
pub mod metrics;
mod names;
pub mod node;
pub mod notifications;
mod outbound;
pub mod pages;
pub mod ports;
pub mod problem;
pub mod recovery;
pub mod routes;
mod scim;
mod secrets;
mod spaces;
mod ssh;
mod steps;
pub mod systemd;
mod table;
pub mod telemetry;
mod template_file;
mod templates;
mod trigrams;
pub mod undo;
