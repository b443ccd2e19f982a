//! Prepares a container for a Docker engine inside it.

use std::{fs, io, os::unix::fs::symlink, path::Path};

use rustix::mount::{MountFlags, mount_bind, mount_remount};

/// The socket on which an engine listens.
const SOCKET: &str = "/var/run/docker.sock";
/// The settings of the container's own network.
const NETWORK: &str = "/proc/sys/net";
/// The container's own control group. In version 1, each directory in it is a mount.
const CGROUP: &str = "/sys/fs/cgroup";

/// Makes those settings of the kernel writable that concern only this container.
pub(crate) fn open_settings() {
    let is_version_1 = !Path::new(CGROUP).join("cgroup.controllers").exists();
    let controllers = fs::read_dir(CGROUP).into_iter().flatten().flatten().filter(|_| is_version_1);
    let controllers = controllers.map(|entry| entry.path()).filter(|path| !path.is_symlink());
    for path in [NETWORK.into(), CGROUP.into()].into_iter().chain(controllers) {
        if let Err(error) = make_writable(&path) {
            tracing::warn!(?path, %error, "Docker may not start, because this stays read-only");
        }
    }
}

fn make_writable(path: &Path) -> rustix::io::Result<()> {
    let flags = MountFlags::BIND | MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    // Only a mount point can have flags of its own.
    mount_remount(path, flags, "").or_else(|_| {
        mount_bind(path, path)?;
        mount_remount(path, flags, "")
    })
}

/// Lets a path lead to the engine's socket.
pub(crate) fn link_socket(path: &Path) -> io::Result<()> {
    let (Some(directory), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
    fs::create_dir_all(directory)?;
    let socket = Path::new(SOCKET);
    let home = socket.parent().and_then(|home| home.canonicalize().ok());
    if directory.canonicalize().ok() == home && socket.file_name() == Some(name) {
        return Ok(());
    }
    match fs::read_link(path) {
        Ok(target) if target == socket => Ok(()),
        _ => symlink(socket, path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_to_the_socket_replaces_no_file() {
        let directory = tempfile::tempdir().unwrap();
        let (link, file) =
            (directory.path().join("new/docker.sock"), directory.path().join("file"));
        for _start in 0..2 {
            link_socket(&link).unwrap();
            assert_eq!(fs::read_link(&link).unwrap(), Path::new(SOCKET));
        }
        fs::write(&file, "mine").unwrap();
        assert_eq!(link_socket(&file).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read(&file).unwrap(), b"mine");
    }
}
