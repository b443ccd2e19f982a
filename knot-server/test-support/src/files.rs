//! Paths, directories and small file systems.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::engine::have;

/// Returns a path as an argument of a command.
pub fn path(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Returns the paths of all files below a directory; none if it does not exist.
pub fn files_below(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

/// A file system in memory, at this path. It is unmounted on drop.
pub struct Tmpfs(pub PathBuf);

impl Tmpfs {
    /// Mounts it with options such as `size=1m`. Returns `None` if the test may not mount anything.
    pub fn mount(at: PathBuf, options: &str) -> Option<Self> {
        let mount =
            Command::new("mount").args(["-t", "tmpfs", "-o", options, "knot"]).arg(&at).status();
        have("the right to mount", mount.is_ok_and(|status| status.success())).then(|| Self(at))
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        Command::new("umount").arg("--lazy").arg(&self.0).status().ok();
    }
}
