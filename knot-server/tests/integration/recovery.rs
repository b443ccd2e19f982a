//! Tests of disaster recovery.

mod alarms;
mod rewind;
mod undelete;
mod volumes;
