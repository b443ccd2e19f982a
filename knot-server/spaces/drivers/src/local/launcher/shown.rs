//! Shows files and directories of the host in the new root of a space.

use std::{
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use rustix::{
    fs::statvfs,
    io::Errno,
    mount::{MountFlags, mount, mount_bind_recursive, mount_remount},
};

use crate::local::with_path;

/// The path of the host's root while the new one is built.
pub(super) const OLD_ROOT: &str = "/old";

fn in_old_root(path: &Path) -> PathBuf {
    Path::new(OLD_ROOT).join(path.strip_prefix("/").unwrap_or(path))
}

/// Shows a file or directory of the host at a path of the new root, with all mounts below it.
pub(super) fn show(source: &Path, path: &Path) -> io::Result<()> {
    let source = in_old_root(source);
    let show = || {
        if fs::metadata(&source)?.is_dir() {
            fs::create_dir_all(path)?;
        } else if !path.exists() {
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
            fs::write(path, "")?;
        }
        Ok(mount_bind_recursive(&*source, path)?)
    };
    show().map_err(with_path(path))
}

/// Shows what the host has at this path: a link as a link. Does nothing if there is nothing.
pub(super) fn show_if_exists(path: &Path) -> io::Result<()> {
    let shown = match fs::read_link(in_old_root(path)) {
        Ok(target) => symlink(target, path),
        Err(_) => show(path, path),
    };
    match shown {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        shown => shown,
    }
}

/// Shows an empty directory at this path, instead of that of the host.
pub(super) fn cover(path: &Path) -> io::Result<()> {
    let flags = MountFlags::NOSUID | MountFlags::NODEV;
    // It will contain links and mount points at most.
    let covered = mount("tmpfs", path, "tmpfs", flags, c"mode=755,size=1m");
    covered.map_err(|error| with_path(path)(error.into()))
}

/// Makes the mount at this path read-only, but not the mounts below it.
pub(super) fn make_read_only(path: &Path) -> Result<(), Errno> {
    // An ordinary user may add flags, but must repeat those of the host.
    let flags = u32::try_from(statvfs(path)?.f_flag.bits()).unwrap_or_default();
    let kept = MountFlags::from_bits_truncate(flags)
        & (MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC);
    mount_remount(path, MountFlags::BIND | MountFlags::RDONLY | kept, c"")
}
