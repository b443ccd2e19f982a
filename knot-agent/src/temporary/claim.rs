//! The directory of one agent on a machine that it only visits. No driver cleans up there, so the next agent removes
//! what a killed one has left.
//!
//! An agent locks `NAME.lock` before it creates the directory `NAME`. So a directory whose lock is free is abandoned.

use std::{
    fs::{self, DirBuilder, File, Permissions},
    io,
    os::unix::fs::{
        DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _,
    },
    path::{Path, PathBuf},
};

use rustix::process::geteuid;
use uuid::Uuid;

const LOCK: &str = "lock";

/// A directory that other agents leave alone. It is removed on drop.
pub(super) struct Claim {
    pub(super) path: PathBuf,
    lock: File,
}

impl Claim {
    /// Removes the abandoned directories in `parent`, and creates a new one there.
    pub(super) fn new(parent: &Path) -> io::Result<Self> {
        // `sudo` may keep the variables of another user, who could then replace the agent's files.
        let nearest = parent.ancestors().find_map(|path| path.metadata().ok());
        if nearest.is_none_or(|directory| directory.uid() != geteuid().as_raw()) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
        let_through(parent)?;
        for entry in fs::read_dir(parent)?.flatten() {
            drop(Self::abandoned(entry.path()));
        }
        let path = parent.join(format!("{:08x}", Uuid::new_v4().as_fields().0));
        let lock = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path.with_extension(LOCK))?;
        let claim = Self { path, lock };
        claim.lock.try_lock().map_err(io::Error::other)?;
        fs::create_dir(&claim.path)?;
        let_through(&claim.path)?;
        Ok(claim)
    }

    /// Takes over a directory, unless its agent still runs.
    fn abandoned(path: PathBuf) -> Option<Self> {
        fs::symlink_metadata(&path).ok().filter(fs::Metadata::is_dir)?;
        // NFS locks only files that are open for writing.
        let lock = File::options().write(true).open(path.with_extension(LOCK)).ok()?;
        lock.try_lock().ok()?;
        Some(Self { path, lock })
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.path).ok();
        // While the lock's file exists, the next agent tries again.
        if !self.path.exists() {
            fs::remove_file(self.path.with_extension(LOCK)).ok();
        }
    }
}

/// Lets other users reach the entries whose names they know. After `su`, git must still read its configuration.
fn let_through(directory: &Path) -> io::Result<()> {
    fs::set_permissions(directory, Permissions::from_mode(0o711))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_claim_removes_only_abandoned_directories() {
        let parent = tempfile::tempdir().unwrap();
        let [dead, foreign] = ["0000dead", "notes"].map(|name| parent.path().join(name));
        let alive = Claim::new(parent.path()).unwrap();
        fs::create_dir_all(dead.join("files")).unwrap();
        fs::write(dead.with_extension(LOCK), "").unwrap();
        fs::create_dir(&foreign).unwrap();
        let new = Claim::new(parent.path()).unwrap();
        assert!(alive.path.is_dir() && new.path.is_dir() && !dead.exists());
        drop((alive, new));
        let left = fs::read_dir(parent.path()).unwrap().map(|entry| entry.unwrap().path());
        assert_eq!(Vec::from_iter(left), [foreign]);
    }
}
