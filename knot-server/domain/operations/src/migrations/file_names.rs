//! Renames the files that had other names in release `0fe145f`.

use std::{
    io,
    path::{Path, PathBuf},
};

use knot_core::file;

/// The old and the new name of each file or directory.
const RENAMED: [(&str, &str); 2] = [("expelled.json", "removed.json"), ("aside", "archive")];

/// Gives each file its new name, unless that name is taken. An error comes with the old path.
pub(crate) fn rename(dir: &Path) -> Result<(), (PathBuf, io::Error)> {
    for (old, new) in RENAMED.map(|(old, new)| (dir.join(old), dir.join(new))) {
        if old.exists() && !new.exists() {
            file::rename(&old, &new).map_err(|error| (old.clone(), error))?;
        }
    }
    Ok(())
}
