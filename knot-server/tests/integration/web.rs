//! Tests of the web interface in Chromium.

mod failover;
mod hosts;
mod tables;
mod templates;
mod terminal;
