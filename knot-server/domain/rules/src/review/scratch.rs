//! The directories in which a server compares branches. A server that is killed leaves them.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::process::geteuid;
use tempfile::TempDir;
use tokio::{task::spawn_blocking, time::sleep};

/// The user and the group of git under a server that is root. Distributions assign this id to nothing, so no other
/// program can read git's files or variables.
pub(super) const STRANGER: u32 = 65_533;
/// git's user may be unable to reach the directory in `TMPDIR`.
const PARENT: &str = "/tmp";
const PREFIX: &str = "knot-review.";
/// A time that no comparison outlasts, on any server of this machine.
const MAX_AGE: Duration = Duration::from_secs(120);

pub(super) fn create() -> io::Result<TempDir> {
    let private = Permissions::from_mode(0o700);
    tempfile::Builder::new().prefix(PREFIX).permissions(private).tempdir_in(PARENT)
}

/// Removes the directories that killed servers of this machine have left during reviews. Never returns.
pub async fn sweep() {
    loop {
        remove_lasting(Path::new(PARENT), sleep(MAX_AGE)).await;
    }
}

/// Removes the directories that exist both before and after `wait`.
async fn remove_lasting(parent: &Path, wait: impl Future<Output = ()>) {
    let parent = parent.to_owned();
    let found = spawn_blocking(move || list(&parent)).await.unwrap_or_default();
    wait.await;
    for path in found {
        tokio::fs::remove_dir_all(path).await.ok();
    }
}

fn list(parent: &Path) -> Vec<PathBuf> {
    let owners = [geteuid().as_raw(), STRANGER];
    let is_ours = |entry: &fs::DirEntry| {
        entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry.metadata().is_ok_and(|found| found.is_dir() && owners.contains(&found.uid()))
    };
    let entries = fs::read_dir(parent).into_iter().flatten().flatten();
    entries.filter(is_ours).map(|entry| entry.path()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_other_user_can_read_the_commits() {
        let directory = create().unwrap();
        assert_eq!(directory.path().metadata().unwrap().mode() & 0o777, 0o700);
    }

    #[tokio::test]
    async fn only_a_directory_that_outlasts_each_comparison_is_removed() {
        let parent = tempfile::tempdir().unwrap();
        let paths = ["knot-review.dead", "knot-review.live", "other"];
        let [dead, live, other] = paths.map(|name| parent.path().join(name));
        fs::create_dir_all(dead.join("git")).unwrap();
        fs::create_dir(&other).unwrap();
        remove_lasting(parent.path(), async { fs::create_dir(&live).unwrap() }).await;
        assert_eq!([dead.exists(), live.exists(), other.exists()], [false, true, true]);
    }
}
