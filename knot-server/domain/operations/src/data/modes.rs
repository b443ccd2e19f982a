//! Keeps the data directory private, whatever its modes were before: it may have been created by
//! hand, copied or restored. It contains the server's keys, password hashes and users' secrets.

use std::{
    fs::{self, DirEntry, OpenOptions, Permissions},
    io,
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, lchown},
    path::{Path, PathBuf},
};

use knot_core::store::sqlite::SqliteStore;
use rustix::process::{Uid, geteuid};

use super::OpenError;

/// The access of other users to an entry of the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    /// Nothing.
    None,
    /// Pass through, if they own a home or a volume behind it.
    Pass,
    /// Run it.
    Run,
    /// Whatever the driver for local spaces has decided.
    Unchanged,
}

/// Returns what other users may do with a path below the data directory. Everything is private,
/// except what programs in local spaces need: if the server is root, they run as users of their own.
fn access(path: &Path) -> Access {
    let parts: Vec<_> = path.iter().map(|part| part.to_str().unwrap_or_default()).collect();
    match parts.as_slice() {
        [] | ["agent" | "spaces" | "volumes"] | ["spaces" | "volumes", _] => Access::Pass,
        ["agent", _] => Access::Run,
        ["spaces", _, "gate" | "home" | "run" | "tmp"] | ["volumes", _, "data"] => {
            Access::Unchanged
        }
        _ => Access::None,
    }
}

/// Takes access to a data directory from all other users. [`open`](super::open) calls this too; call
/// it before writing anything else to a directory that may have existed before.
///
/// # Errors
/// The directory belongs to another user, or a mode cannot be set.
pub fn protect(dir: &Path) -> Result<(), OpenError> {
    let failed = |path: &Path| {
        let path = path.to_owned();
        |source| OpenError::Mode { path, source }
    };
    let user = geteuid();
    let owner = fs::metadata(dir).map_err(failed(dir))?.uid();
    if owner != user.as_raw() {
        return Err(OpenError::Owner { dir: dir.to_owned(), owner, user: user.as_raw() });
    }
    let pass = if user.is_root() { 0o711 } else { 0o700 };
    fs::set_permissions(dir, Permissions::from_mode(pass)).map_err(failed(dir))?;
    // From the top down: once a directory is closed, nobody else can exchange what is in it.
    let mut passages = vec![PathBuf::new()];
    while let Some(passage) = passages.pop() {
        let path = dir.join(&passage);
        for entry in fs::read_dir(&path).map_err(failed(&path))? {
            let entry = entry.map_err(failed(&path))?;
            let below = passage.join(entry.file_name());
            match restrict(&entry, access(&below), pass, user) {
                Ok(true) => passages.push(below),
                Ok(false) => {}
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(failed(&entry.path())(error)),
            }
        }
    }
    Ok(())
}

/// Sets the owner and mode of an entry. Returns whether it is a directory that others may pass
/// through, so that its entries need protection too.
fn restrict(entry: &DirEntry, access: Access, pass: u32, user: Uid) -> io::Result<bool> {
    let metadata = entry.metadata()?;
    // The target of a link is not part of the data directory.
    if access == Access::Unchanged || metadata.is_symlink() {
        return Ok(false);
    }
    let mode = match (access, metadata.is_dir()) {
        (Access::Pass, true) => pass,
        (Access::Run, false) => 0o755,
        (_, true) => 0o700,
        (_, false) => 0o600,
    };
    if metadata.uid() != user.as_raw() {
        if !user.is_root() {
            // It cannot be changed, but its owner cannot enter the data directory.
            return Ok(false);
        }
        lchown(entry.path(), Some(user.as_raw()), None)?;
    }
    if metadata.mode() & 0o7777 != mode {
        fs::set_permissions(entry.path(), Permissions::from_mode(mode))?;
    }
    Ok(access == Access::Pass && metadata.is_dir())
}

/// Opens or creates a database that only its owner can read. Its log gets the same mode.
pub(super) fn open_private(path: &Path) -> Result<SqliteStore, OpenError> {
    match OpenOptions::new().write(true).create_new(true).mode(0o600).open(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            return Err(OpenError::file(path)(error));
        }
        // Closed first: closing it later would release SQLite's lock.
        created => drop(created),
    }
    Ok(SqliteStore::open(path)?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o7777
    }

    #[test]
    fn an_open_directory_becomes_private_except_for_what_spaces_need() {
        let directory = tempfile::tempdir().unwrap();
        let (data, outside) = (directory.path().join("data"), directory.path().join("outside"));
        let pass = if geteuid().is_root() { 0o711 } else { 0o700 };
        let expected = [
            ("identity", 0o600),
            ("knot.db", 0o600),
            ("knot.db-wal", 0o600),
            ("logs/x/1", 0o666),
            ("logs", 0o700),
            ("agent/knot-agent-1", 0o755),
            ("agent", pass),
            ("spaces/x/log", 0o600),
            ("spaces/x/home/shared", 0o666),
            ("spaces/x/home", 0o777),
            ("spaces/x/run/socket", 0o666),
            ("spaces/x/run", 0o777),
            ("spaces/x", pass),
            ("volumes/x/labels.json", 0o600),
            ("volumes/x/data/shared", 0o666),
            ("volumes/x", pass),
            ("volumes", pass),
            ("", pass),
        ];
        for (path, _) in expected {
            let path = data.join(path);
            if !path.exists() {
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(&path, "").unwrap();
                fs::set_permissions(&path, Permissions::from_mode(0o666)).unwrap();
            }
            for parent in path.ancestors().skip(1).take_while(|path| path.starts_with(&data)) {
                fs::set_permissions(parent, Permissions::from_mode(0o777)).unwrap();
            }
        }
        fs::write(&outside, "").unwrap();
        fs::set_permissions(&outside, Permissions::from_mode(0o644)).unwrap();
        symlink(&outside, data.join("agent/link")).unwrap();

        protect(&data).unwrap();
        for (path, expected) in expected {
            assert_eq!(mode(&data.join(path)), expected, "{path}");
        }
        assert_eq!(mode(&outside), 0o644);
    }

    #[test]
    fn a_directory_of_another_user_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let foreign = if geteuid().is_root() {
            lchown(directory.path(), Some(1), None).unwrap();
            directory.path()
        } else {
            Path::new("/")
        };
        let before = mode(foreign);
        let refused = protect(foreign).unwrap_err();
        assert!(refused.to_string().contains("chown -R"), "{refused}");
        assert_eq!(mode(foreign), before);
    }
}
