//! The version of the `knot` and `knot-server` programs.

/// The commit that the program was built from.
pub(crate) const COMMIT: &str = env!("KNOT_COMMIT");

/// The version number and the commit, as `--version` prints them.
pub const TEXT: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("KNOT_COMMIT"), ")");
