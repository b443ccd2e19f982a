//! Hides secret configuration files from a space that runs as the server's own user.
//!
//! Such a space could read every file that belongs to this user or to one of its groups, such as
//! the key of a TLS certificate. It should see only what every user of the machine can read.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use rustix::fs::{Access, access};

use super::shown::{cover, show_if_exists};
use crate::local::with_path;

/// Permissions that other users need to read a file.
const READ: u32 = 0o004;
/// Permissions that other users need to read a directory, and what is in it.
const LIST: u32 = 0o005;

/// Hides all secret files below a directory, which need not exist.
pub(super) fn hide(directory: &Path) -> io::Result<()> {
    let mut directories = vec![directory.to_owned()];
    while let Some(directory) = directories.pop() {
        let entries = entries(&directory).map_err(with_path(&directory))?;
        if entries.iter().any(|entry| entry.is_secret) {
            // A mount over the secret file alone would vanish once the file is replaced, for
            // example when a certificate is renewed. So the space gets a directory of its own,
            // with everything else in it.
            cover(&directory)?;
            for entry in entries.iter().filter(|entry| !entry.is_secret) {
                show_if_exists(&entry.path)?;
            }
        }
        let public = entries.into_iter().filter(|entry| entry.is_directory && !entry.is_secret);
        directories.extend(public.map(|entry| entry.path));
    }
    Ok(())
}

struct Entry {
    path: PathBuf,
    is_directory: bool,
    /// Whether this process can read the entry, but not every user.
    is_secret: bool,
}

/// Returns the entries of a directory; nothing if it does not exist.
fn entries(directory: &Path) -> io::Result<Vec<Entry>> {
    let listed = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        listed => listed?,
    };
    let mut entries = Vec::new();
    for entry in listed {
        let path = entry?.path();
        let file = match fs::symlink_metadata(&path) {
            // It was removed in the meantime.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        let is_directory = file.is_dir();
        let (needed, accessible) =
            if is_directory { (LIST, Access::EXEC_OK) } else { (READ, Access::READ_OK) };
        let is_public = file.is_symlink() || file.mode() & needed == needed;
        let is_secret = !is_public && access(&path, accessible).is_ok();
        // A directory that this process cannot read has nothing to hide.
        let is_directory = is_directory && (is_public || is_secret);
        entries.push(Entry { path, is_directory, is_secret });
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn only_what_other_users_cannot_read_is_secret() {
        let directory = tempfile::tempdir().unwrap();
        for (name, mode) in [("public", 0o644), ("key", 0o640)] {
            let path = directory.path().join(name);
            fs::write(&path, "").unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        }
        for (name, mode) in [("open", 0o755), ("closed", 0o711)] {
            let path = directory.path().join(name);
            fs::create_dir(&path).unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        }
        symlink("key", directory.path().join("link")).unwrap();
        let entries = entries(directory.path()).unwrap().into_iter();
        let mut secret: Vec<_> = entries.filter(|entry| entry.is_secret).collect();
        secret.sort_by(|a, b| a.path.cmp(&b.path));
        let names: Vec<_> = secret.iter().filter_map(|entry| entry.path.file_name()).collect();
        assert_eq!(names, ["closed", "key"]);
    }
}
