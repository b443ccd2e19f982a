//! The file system of a space at level `full`: the host's programs, a home, and little else.

use std::{
    ffi::{CStr, OsString},
    fs, io,
    os::unix::{ffi::OsStringExt as _, fs::symlink},
    path::{Path, PathBuf},
};

use knot_core::agent::RUNTIME_PATH;
use rustix::{
    io::Errno,
    mount::{
        MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_bind, mount_change,
        mount_remount, unmount,
    },
    process::{chdir, getgid, getuid, pivot_root},
};

use super::{
    gateway::RESOLV_CONF,
    secret_files,
    shown::{OLD_ROOT, cover, make_read_only, show, show_if_exists},
};
use crate::local::{sandbox::Sandbox, with_path};

/// The host's programs and their configuration, which a space can read.
pub(super) const SYSTEM: [&str; 9] =
    ["/usr", "/bin", "/sbin", "/lib", "/lib32", "/lib64", "/etc", "/opt", "/nix"];
/// The devices of a space, in addition to terminals.
pub(super) const DEVICES: [&str; 6] =
    ["/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom", "/dev/tty"];
/// The directories with configuration files, which may contain secrets.
const CONFIGURATION: [&str; 2] = ["/etc", "/usr/local/etc"];

/// The file systems of the space's own, with their options. `/sys` is missing on purpose: it would
/// show the server's control group, and the agent would report the server's resource usage.
const OWN: [(&str, &str, MountFlags, &CStr); 4] = [
    ("proc", "/proc", MountFlags::NODEV.union(MountFlags::NOEXEC), c""),
    ("devpts", "/dev/pts", MountFlags::NOEXEC, c"newinstance,ptmxmode=0666,mode=620"),
    ("tmpfs", "/dev/shm", MountFlags::NODEV, c"mode=1777"),
    ("tmpfs", RUNTIME_PATH, MountFlags::NODEV, c"mode=1777,size=16m"),
];
/// Links, as target and path.
const LINKS: [(&str, &str); 6] = [
    ("pts/ptmx", "/dev/ptmx"),
    ("/proc/self/fd", "/dev/fd"),
    ("/proc/self/fd/0", "/dev/stdin"),
    ("/proc/self/fd/1", "/dev/stdout"),
    ("/proc/self/fd/2", "/dev/stderr"),
    ("/tmp", "/var/tmp"),
];

/// A file of the new root that exists only while [`replace`] runs.
const REPLACEMENT: &str = "/replacement";

/// Replaces the root of this process, which must have a mount namespace of its own.
///
/// The home and the volumes keep their paths, because build caches and virtual environments contain
/// them.
pub(super) fn build(sandbox: &Sandbox) -> io::Result<()> {
    // Links on the host lead to other places in the new root, so they are followed now.
    let on_host = |path: &Path| fs::canonicalize(path).map_err(with_path(path));
    let data = on_host(&sandbox.data)?;
    let resolv_conf = resolv_conf(&fs::read_to_string(RESOLV_CONF).unwrap_or_default());
    let mut shown = vec![(on_host(&sandbox.temporary)?, Path::new("/tmp"))];
    let shared = sandbox.agent.shared_files();
    for path in [&sandbox.agent.home].into_iter().chain(&shared).chain(&sandbox.volumes) {
        shown.push((on_host(path)?, path));
    }

    enter_empty_root()?;
    SYSTEM.iter().try_for_each(|path| show_if_exists(Path::new(path)))?;
    if sandbox.user.is_none() {
        CONFIGURATION.iter().try_for_each(|path| secret_files::hide(Path::new(path)))?;
    }
    for path in DEVICES.map(Path::new) {
        show(path, path)?;
    }
    for (kind, path, flags, options) in OWN {
        fs::create_dir_all(path)?;
        let mounted = mount(kind, path, kind, flags | MountFlags::NOSUID, options);
        mounted.map_err(|error| with_path(Path::new(path))(error.into()))?;
    }
    fs::create_dir("/var")?;
    for (target, path) in LINKS {
        symlink(target, path)?;
    }

    let user = sandbox.user.unwrap_or_else(|| getuid().as_raw());
    let group = sandbox.user.unwrap_or_else(|| getgid().as_raw());
    replace(RESOLV_CONF, &resolv_conf)?;
    replace("/etc/passwd", &passwd(user, group, &sandbox.agent.home))?;
    replace("/etc/group", &format!("root:x:0:\nnogroup:x:65534:\nspace:x:{group}:\n"))?;
    make_system_read_only()?;
    if data.exists() {
        // It is in a directory that the space sees, such as `/opt`.
        cover(&data)?;
    }
    for (source, path) in shown {
        show(&source, path)?;
    }
    shared.iter().try_for_each(|path| make_read_only(path))?;

    unmount(OLD_ROOT, UnmountFlags::DETACH)?;
    fs::remove_dir(OLD_ROOT)?;
    let flags = MountFlags::BIND | MountFlags::RDONLY | MountFlags::NOSUID | MountFlags::NODEV;
    Ok(mount_remount("/", flags, c"")?)
}

/// Makes an empty directory the root, and moves the old root to [`OLD_ROOT`] in it.
fn enter_empty_root() -> io::Result<()> {
    // Otherwise, the host would see the mounts that follow.
    mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
    // Any directory will do. This one exists on every machine.
    mount("tmpfs", "/tmp", "tmpfs", MountFlags::NOSUID | MountFlags::NODEV, c"mode=755")?;
    fs::create_dir("/tmp/old")?;
    pivot_root("/tmp", "/tmp/old")?;
    Ok(chdir("/")?)
}

/// Replaces the content of a file of `/etc`, if it exists. The file can be a link to a directory
/// that the space does not see, such as `/run`.
fn replace(path: &str, text: &str) -> io::Result<()> {
    let replace = || {
        if Path::new(path).exists() {
            fs::write(REPLACEMENT, text)?;
            mount_bind(REPLACEMENT, path)?;
            fs::remove_file(REPLACEMENT)?;
        } else if let Ok(target) = fs::read_link(path) {
            let target = Path::new("/etc").join(target);
            target.parent().map_or(Ok(()), fs::create_dir_all)?;
            fs::write(target, text)?;
        }
        Ok(())
    };
    replace().map_err(with_path(Path::new(path)))
}

/// Makes the host's programs and configuration read-only, including file systems that are mounted
/// below them: the server's user may own files there.
fn make_system_read_only() -> io::Result<()> {
    let mounts = fs::read("/proc/self/mountinfo")?;
    for path in mount_points(&String::from_utf8_lossy(&mounts)) {
        if SYSTEM.iter().any(|system| path.starts_with(system)) {
            match make_read_only(&path) {
                // Another mount covers it, or the server's user cannot reach it, and so neither can
                // the space.
                Err(Errno::NOENT | Errno::ACCESS) => {}
                made => made?,
            }
        }
    }
    Ok(())
}

/// Returns the paths in `/proc/self/mountinfo`.
fn mount_points(mounts: &str) -> Vec<PathBuf> {
    mounts.lines().filter_map(|line| line.split(' ').nth(4)).map(unescape).collect()
}

/// Decodes a path in which spaces and some other characters are written as `\` and three octal
/// digits.
fn unescape(text: &str) -> PathBuf {
    let mut parts = text.split('\\');
    let mut path = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let (code, rest) = part.split_at_checked(3).unwrap_or((part, ""));
        path.extend(u8::from_str_radix(code, 8));
        path.extend(rest.as_bytes());
    }
    PathBuf::from(OsString::from_vec(path))
}

/// Returns the DNS configuration of a space: that of the host, with the gateway as the only name
/// server.
fn resolv_conf(host: &str) -> String {
    let options = host.lines().filter(|line| !line.starts_with("nameserver"));
    options.chain(["nameserver 127.0.0.1"]).map(|line| format!("{line}\n")).collect()
}

/// Returns the accounts of a space. `nobody` owns the files of all users that it does not know.
fn passwd(user: u32, group: u32, home: &Path) -> String {
    format!(
        "root:x:0:0:root:/root:/bin/sh\n\
         nobody:x:65534:65534:nobody:/nonexistent:/usr/sbin/nologin\n\
         space:x:{user}:{group}::{}:/bin/bash\n",
        home.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_points_are_decoded() {
        let mounts = "22 1 254:0 / / rw,relatime - ext4 /dev/vda rw\n\
                      23 22 0:21 / /usr/my\\040files\\134x rw shared:1 - tmpfs tmpfs rw\n";
        assert_eq!(mount_points(mounts), [Path::new("/"), Path::new("/usr/my files\\x")]);
    }

    #[test]
    fn the_gateway_replaces_the_hosts_name_servers_and_keeps_its_search_list() {
        let host = "search example.org\nnameserver 10.0.0.53\noptions ndots:2\n";
        let expected = "search example.org\noptions ndots:2\nnameserver 127.0.0.1\n";
        assert_eq!(resolv_conf(host), expected);
    }
}
