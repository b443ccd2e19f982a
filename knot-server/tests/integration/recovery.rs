//! Tests of disaster recovery.

mod alarms;
pub(crate) mod cluster;
pub(crate) mod rewind;
mod spaces;
mod undelete;
pub(crate) mod volumes;
