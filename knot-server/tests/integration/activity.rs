//! Tests of the activity log: what requests write, and that every server has it.

mod operators;
mod power_cut;
mod requests;
mod servers;
