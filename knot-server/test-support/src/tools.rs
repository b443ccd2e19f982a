//! Programs from PyPI and npm that check knot from outside. `.ci/tools` installs them.

use std::path::{Path, PathBuf};

use crate::engine::have;

/// Returns the path of a file that `.ci/tools` has installed. If it is missing, returns `None`, or
/// panics in CI.
pub fn tool(file: &str) -> Option<PathBuf> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/tools").join(file);
    have(&format!("{file} of `.ci/tools`"), path.exists()).then_some(path)
}
