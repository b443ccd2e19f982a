//! Servers keep each other's files. These tests use real servers, which lose their disks, hang and are partitioned.

pub(crate) mod fixture;
mod healing;
mod images;
mod installed;
mod lost_home;
mod options;
mod places;
mod restores;
mod returning;
mod tour;
