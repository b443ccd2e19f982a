//! Observers: read-only replicas of chosen kinds. Most tests use QUIC on a simulated network.

mod cut_off;
mod fixture;
mod generated;
mod grace;
mod grants;
mod patches;
mod schedules;
mod starts;
