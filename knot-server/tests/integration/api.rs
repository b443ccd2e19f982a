//! Tests of the HTTP API, with real replicas and the real router on a socket. The links between
//! servers, the homes and the agents are fakes.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)]

mod acknowledgements;
mod batches;
pub(crate) mod command;
mod concurrency;
mod continuation;
mod damage;
mod deleted;
mod description;
mod diagnostics;
mod edits;
pub(crate) mod events;
mod exec;
mod features;
pub(crate) mod fixture;
mod groups;
mod homes;
mod host_policy;
mod invitations;
mod keeper_admin;
mod kept_recovery;
mod keys;
mod last_valid;
mod lasting;
mod lists;
mod missed_restores;
mod newer_work;
mod omissions;
mod pages;
mod parameters;
mod partitions;
mod ports;
mod powers;
mod problems;
pub(crate) mod repositories;
mod revisions;
mod secrets;
mod servers;
pub(crate) mod service_logs;
mod services;
mod sessions;
mod setbacks;
mod sharing;
pub(crate) mod space_backups;
mod spaces;
mod spellings;
mod systems;
mod tables;
mod template_effects;
mod template_files;
mod templates;
mod terminals;
mod texts;
mod variables;
mod volumes;
