//! The reports of a server about itself and its cluster: health, metrics, traces, the activity log and notifications.

#![forbid(unsafe_code)]

pub mod activity;
pub mod backups;
pub mod health;
pub mod metrics;
mod migrations;
pub mod notifications;
pub mod outbound;
pub mod stalls;
pub mod telemetry;
