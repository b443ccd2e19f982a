//! The tasks that each probe one thing on which this server depends.

pub(super) mod dns;
