//! Trust that is withdrawn while a connection is set up, on a simulated network. All times are virtual.

mod agents;
mod fixture;
mod joins;
mod peers;
mod schedules;
