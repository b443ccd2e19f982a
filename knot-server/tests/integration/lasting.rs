//! Connections that outlive a server, a network or a pause, as users of `ssh` and `knot` see them.

mod day;
mod endings;
mod faults;
pub(crate) mod laptop;
mod site;
mod uplink;
