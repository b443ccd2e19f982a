//! Gives a new data directory to the user of the unit, if root has created it.

use std::{
    fs, io,
    os::unix::fs::{MetadataExt as _, lchown},
    path::Path,
    process::Command,
};

use knot_server_operations::systemd::Unit;

use crate::commands::Failure;

/// Runs a command that creates a server. If the unit has a user of its own, the data directory belongs to
/// that user afterwards.
pub(crate) async fn for_unit<T>(
    data: &Path,
    create: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let unit = Unit::of(data).filter(|_| rustix::process::geteuid().is_root());
    let Some(user) = unit.as_ref().and_then(Unit::user) else { return create.await };
    let (uid, gid) = (id("-u", user)?, id("-g", user)?);
    let failed = |error: io::Error| {
        let data = data.display();
        Failure(format!(
            "cannot change the owner of {data}: {error}; run `chown -R {user}: {data}`"
        ))
    };
    if fs::metadata(data).is_ok_and(|directory| directory.uid() == uid) {
        std::os::unix::fs::chown(data, Some(0), None).map_err(failed)?;
    }
    let created = create.await;
    if fs::metadata(data).is_ok_and(|directory| directory.uid() == 0) {
        data.canonicalize().and_then(|data| give(&data, uid, gid)).map_err(failed)?;
    }
    created
}

/// Returns the id of a user, or with `-g`, of the user's group.
fn id(option: &str, user: &str) -> Result<u32, Failure> {
    let output = Command::new("id").args([option, "--", user]).output().ok();
    let id = output.and_then(|output| String::from_utf8_lossy(&output.stdout).trim().parse().ok());
    id.ok_or_else(|| {
        Failure(format!(
            "knot.service has `User={user}`, but there is no such user: create it with `useradd \
             --system {user}`"
        ))
    })
}

/// Changes the owner of a tree. Each directory comes after its content, so that the new owner cannot
/// exchange an entry for a link in between.
fn give(path: &Path, uid: u32, gid: u32) -> io::Result<()> {
    let metadata = fs::symlink_metadata(path)?;
    if metadata.is_dir() && metadata.uid() == 0 {
        fs::read_dir(path)?.try_for_each(|entry| give(&entry?.path(), uid, gid))?;
    }
    lchown(path, Some(uid), Some(gid))
}
