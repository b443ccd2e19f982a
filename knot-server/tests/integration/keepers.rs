//! Servers keep each other's files. These tests use real servers and commands; the reconciler's simulation has the
//! decisions of homes.

mod deleted;
pub(crate) mod fixture;
mod healing;
mod images;
mod installed;
mod lost_home;
mod options;
mod parts;
mod places;
mod returning;
mod tour;
