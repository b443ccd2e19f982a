//! Tests of the activity log: what requests write, and that every server has it.

mod power_cut;
mod requests;
mod servers;
