//! Tests of disaster recovery.

mod alarms;
mod cluster;
mod rewind;
mod undelete;
mod volumes;
