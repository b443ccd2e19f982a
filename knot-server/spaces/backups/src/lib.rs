//! Backups in object stores: cluster data in knot's own format, volumes in restic's.

pub mod bucket;
pub mod cuts;
pub mod keepers;
pub mod migrations;
pub mod settings;
pub mod volumes;
