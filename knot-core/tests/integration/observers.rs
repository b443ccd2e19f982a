//! Observers: read-only replicas of chosen kinds. Most tests use QUIC on a simulated network.

mod fixture;
mod grants;
mod old_server;
mod schedules;
mod starts;
