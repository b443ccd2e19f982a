//! Runs the real agent against a real QUIC server, and checks what servers rely on.

#![allow(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "clippy recognises tests by their attribute, which shared helpers lack"
)]

mod checkouts;
mod commands;
mod connections;
mod editor;
mod fixture;
mod inside;
mod lasting;
mod lifecycle;
mod links;
mod monitoring;
mod pulse;
mod services;
mod sftp;
mod terminals;
mod viewers;
