//! Tests of disaster recovery.

mod alarms;
mod cluster;
mod rewind;
mod spaces;
mod undelete;
mod volumes;
