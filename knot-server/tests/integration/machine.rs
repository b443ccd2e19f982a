//! A space as a machine: Linux and OpenSSH are its specification.
//!
//! The tests run on Docker with a user by name, and on `local`; the comparison also runs on Nomad. With
//! `KNOT_MACHINES=all`, they also run on Podman, and for the other kinds of users.

mod cases;
mod comparison;
mod day;
pub(crate) mod fixture;
mod interruptions;
mod libraries;
mod life;
mod reference;
mod scripts;
