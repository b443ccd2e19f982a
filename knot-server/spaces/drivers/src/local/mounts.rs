//! Links to volumes in a home directory.
//!
//! Users of a space can create links anywhere in its home. So a path below the home is opened one
//! directory at a time, without following links. Nothing outside the home is written.

use std::{
    collections::VecDeque,
    ffi::OsStr,
    os::{fd::OwnedFd, unix::ffi::OsStrExt as _},
    path::{Path, PathBuf},
};

use knot_engine::{Mount, StartError};
use rustix::{
    fs::{
        AtFlags, CWD, Dir, FileType, Mode, OFlags, fchown, fstat, mkdirat, openat, readlinkat,
        symlinkat, unlinkat,
    },
    io::{Errno, fcntl_dupfd_cloexec},
    process::{Gid, Uid, getuid},
};

use super::{failed, volumes};

/// The maximum number of entries in which a start looks for old links, from the top of the home down.
const MAX_SEARCHED: usize = 2_000;
const DIRECTORY_FLAGS: OFlags =
    OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC).union(OFlags::RDONLY);

/// Rejects a volume inside another one, because links cannot represent that.
pub(super) fn check(mounts: &[Mount]) -> Result<(), StartError> {
    for (outer, inner) in mounts.iter().flat_map(|a| mounts.iter().map(move |b| (a, b))) {
        if inner.path.strip_prefix(&outer.path).is_some_and(|rest| rest.starts_with('/')) {
            return Err(StartError::Mount {
                cause: format!(
                    "{} is inside {}, and the local platform does not support nested volumes; change one \
                     of the paths in the template",
                    inner.path, outer.path
                ),
            });
        }
    }
    Ok(())
}

/// Creates a link to each volume at its mount path below the home, and removes those to other volumes.
pub(super) fn link(data: &Path, home: &Path, mounts: &[Mount]) -> Result<(), StartError> {
    let mounted = Vec::from_iter(mounts.iter().map(|mount| volumes::data(data, mount.volume.id)));
    if let Ok(home) = openat(CWD, home, DIRECTORY_FLAGS, Mode::empty()) {
        unlink_others(&home, &mounted);
    }
    for mount in mounts {
        link_volume(data, home, mount)?;
    }
    Ok(())
}

/// Removes the links to volumes that the space no longer has. Without isolation, its programs would still write
/// there, where no backup looks. A home that was moved or restored has no list of its links, so this searches.
fn unlink_others(home: &OwnedFd, mounted: &[PathBuf]) {
    let (mut directories, mut budget) = (VecDeque::from([PathBuf::new()]), MAX_SEARCHED);
    while let Some(path) = directories.pop_front().filter(|_| budget > 0) {
        let open = |parent: OwnedFd, part| openat(parent, part, DIRECTORY_FLAGS, Mode::empty());
        let opened = fcntl_dupfd_cloexec(home, 0).and_then(|home| path.iter().try_fold(home, open));
        let Ok((entries, directory)) = opened.and_then(|one| Ok((Dir::read_from(&one)?, one)))
        else {
            continue;
        };
        for entry in entries.map_while(Result::ok).take(budget) {
            budget -= 1;
            let name = OsStr::from_bytes(entry.file_name().to_bytes());
            if entry.file_type() == FileType::Directory && name != "." && name != ".." {
                directories.push_back(path.join(name));
            } else if entry.file_type() == FileType::Symlink
                && let Ok(target) = readlinkat(&directory, name, Vec::new())
                && let Ok(target) = target.to_str()
                && volumes::is_data(target)
                && !mounted.iter().any(|volume| volume == Path::new(target))
            {
                unlinkat(&directory, name, AtFlags::empty()).ok();
            }
        }
    }
}

fn link_volume(data: &Path, home: &Path, mount: &Mount) -> Result<(), StartError> {
    let obstructed = |name: &str| StartError::Mount {
        cause: format!(
            "`{name}` in the space's home is not an empty directory: move it away, so that volume \
             {} can be mounted at {}",
            mount.volume.name, mount.path
        ),
    };
    let failed = |error: Errno| failed("link a volume into the space's home")(error.into());
    let path = mount.path.trim_start_matches('/');
    let (parents, name) = path.rsplit_once('/').unwrap_or(("", path));
    let mut directory = openat(CWD, home, DIRECTORY_FLAGS, Mode::empty()).map_err(failed)?;
    for part in parents.split('/').filter(|part| !part.is_empty()) {
        directory = match open_or_create(&directory, part) {
            Err(Errno::NOTDIR | Errno::LOOP) => return Err(obstructed(part)),
            opened => opened.map_err(failed)?,
        };
    }
    let target = volumes::data(data, mount.volume.id);
    match readlinkat(&directory, name, Vec::new()) {
        Ok(current) if Path::new(&*current.to_string_lossy()) == target => return Ok(()),
        // An earlier start created this link, possibly on another server.
        Ok(current) if volumes::is_data(&current.to_string_lossy()) => {
            unlinkat(&directory, name, AtFlags::empty()).map_err(failed)?;
        }
        Ok(_) => return Err(obstructed(name)),
        Err(Errno::NOENT) => {}
        Err(Errno::INVAL) => match unlinkat(&directory, name, AtFlags::REMOVEDIR) {
            Err(Errno::NOTDIR | Errno::NOTEMPTY | Errno::EXIST) => return Err(obstructed(name)),
            removed => removed.map_err(failed)?,
        },
        Err(error) => return Err(failed(error).into()),
    }
    symlinkat(&target, &directory, name).map_err(|error| failed(error).into())
}

fn open_or_create(directory: &OwnedFd, part: &str) -> rustix::io::Result<OwnedFd> {
    match openat(directory, part, DIRECTORY_FLAGS, Mode::empty()) {
        Err(Errno::NOENT) => {
            mkdirat(directory, part, Mode::RWXU)?;
            let created = openat(directory, part, DIRECTORY_FLAGS, Mode::empty())?;
            if getuid().is_root() {
                // The home belongs to the user of the space.
                let home = fstat(directory)?;
                let (user, group) = (Uid::from_raw(home.st_uid), Gid::from_raw(home.st_gid));
                fchown(&created, Some(user), Some(group))?;
            }
            Ok(created)
        }
        opened => opened,
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use knot_engine::VolumeSpec;
    use uuid::Uuid;

    use super::*;

    fn mount(path: &str) -> Mount {
        let volume = VolumeSpec { id: Uuid::from_u128(1), ..VolumeSpec::default() };
        Mount { volume, path: path.to_owned() }
    }

    #[test]
    fn a_volume_is_linked_at_its_path_at_each_start() {
        let directory = tempfile::tempdir().unwrap();
        let home = directory.path().join("home");
        fs::create_dir_all(home.join("empty")).unwrap();
        fs::create_dir_all(volumes::data(directory.path(), Uuid::from_u128(1))).unwrap();
        let mounts = [mount("/deep/er/work"), mount("/empty")];
        for _ in 0..2 {
            link(directory.path(), &home, &mounts).unwrap();
        }
        fs::write(home.join("deep/er/work/file"), "x").unwrap();
        assert_eq!(fs::read(home.join("empty/file")).unwrap(), b"x");
        let other = Mount {
            volume: VolumeSpec { id: Uuid::from_u128(2), ..VolumeSpec::default() },
            ..mount("/empty")
        };
        link(directory.path(), &home, &[other]).unwrap();
        assert!(fs::read(home.join("empty/file")).is_err(), "another volume is there now");
        assert!(home.join("deep/er").is_dir() && !home.join("deep/er/work").is_symlink());
    }

    #[test]
    fn links_never_leave_the_home_or_replace_files_of_users() {
        let directory = tempfile::tempdir().unwrap();
        let (home, outside) = (directory.path().join("home"), directory.path().join("outside"));
        fs::create_dir_all(home.join("full/x")).unwrap();
        fs::create_dir(&outside).unwrap();
        fs::write(home.join("file"), "").unwrap();
        symlink(&outside, home.join("away")).unwrap();
        for path in ["/away/work", "/away", "/full", "/file", "/file/work"] {
            let refused = link(directory.path(), &home, &[mount(path)]).unwrap_err();
            assert_eq!(refused.code(), "mount", "{path}: {refused}");
        }
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
    }

    #[test]
    fn nested_volumes_are_rejected() {
        assert!(check(&[mount("/work"), mount("/workshop")]).is_ok());
        assert!(check(&[mount("/work/cache"), mount("/work")]).is_err());
    }
}
