//! Tests of the web interface in Chromium.

mod creates;
mod details;
mod erasure;
mod every_page;
mod failover;
mod forms;
mod hosts;
mod loading;
mod repositories;
mod spaces;
mod tables;
mod templates;
mod terminal;
mod texts;
