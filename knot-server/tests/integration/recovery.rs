//! Tests of disaster recovery.

mod alarms;
