//! The [system](knot_protocol::agent::system) of a container: its start, and its changes.
//!
//! The first start notes every entry of the image in a baseline. An entry that differs from that is a change.
//! Without a baseline, all entries are.
//!
//! The baseline is `/.knot/baseline`, and `/.knot/origin` has the image's digest. In the tree of a
//! system, a file `.knot-deleted` lists the deleted names of its directory, each followed by a zero
//! byte. A user's file of that name gets the suffix `.escaped`.

mod baseline;
mod changes;
mod enter;
mod job;
mod lay;
mod linked;
mod mounts;
mod names;
mod stream;
#[cfg(test)]
mod tests;

use std::{
    fs::File,
    io::{self, Read as _, Write as _},
    path::Path,
    process::ExitCode,
};

pub use knot_protocol::agent::system::{ENTER, JOB, MEASURE, SERVE_COMMAND};
use knot_protocol::agent::system::{MOUNTED_ROOT, ORIGIN_PATH, Origin, VISITED_ROOT};
use rustix::{
    fs::{AtFlags, OFlags, unlinkat},
    io::Errno,
};

pub(crate) use self::{
    changes::size,
    enter::{find_user, join_service},
    stream::read,
};
pub use self::{enter::enter, job::carry_out};
use crate::tree::directory;

/// File that marks a system in which the creation commands have succeeded.
pub(crate) const CREATED_PATH: &str = "/.knot/created";
/// The directories that each start empties.
const TEMPORARY: [&[u8]; 2] = [b"run", b"tmp"];
/// Maximum size of an [`Origin`], in bytes.
const MAX_ORIGIN: u64 = 64 << 10;

/// Returns whether the tree at this path is a system.
pub(crate) fn is_root(path: &Path) -> bool {
    path == Path::new("/") || path == Path::new(VISITED_ROOT)
}

/// Returns where a helper finds the visited system.
pub(crate) fn visited_root() -> &'static Path {
    Path::new(if Path::new(MOUNTED_ROOT).exists() { MOUNTED_ROOT } else { VISITED_ROOT })
}

/// Opens the root of a tree.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    match path == Path::new(VISITED_ROOT) {
        true => open_container(visited_root()),
        false => directory::open_root(path),
    }
}

/// Opens the root of another container. A bare mount point must not pass for a system without files.
fn open_container(path: &Path) -> io::Result<File> {
    let root = directory::open_root(path)?;
    match directory::names(&root)?.is_empty() {
        true => Err(io::Error::other("the engine has not mounted the system's files")),
        false => Ok(root),
    }
}

/// Returns whether a path belongs to the engine, the kernel or knot, and so is never a change.
fn is_foreign(path: &[u8]) -> bool {
    const NAMES: [&[u8]; 9] = [
        b".dockerenv",
        b".knot/agent",
        baseline::PATH,
        b"dev",
        b"etc/hostname",
        b"etc/hosts",
        b"etc/resolv.conf",
        b"proc",
        b"sys",
    ];
    path.starts_with(b".knot-") || NAMES.contains(&path) || TEMPORARY.contains(&path)
}

/// Returns an absolute path as one below the root.
fn below_root(path: &str) -> &[u8] {
    path.trim_start_matches('/').as_bytes()
}

/// Splits a path into that of its directory, and its name.
fn split(path: &[u8]) -> (&[u8], &[u8]) {
    let mut parts = path.rsplitn(2, |byte| *byte == b'/');
    let name = parts.next().unwrap_or_default();
    (parts.next().unwrap_or_default(), name)
}

/// Returns the names in a path.
fn parts(path: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    path.split(|byte| *byte == b'/').filter(|name| !name.is_empty())
}

/// Opens a directory below a root. The path may be longer than Linux takes at once.
fn descend(root: &File, path: &[u8]) -> io::Result<File> {
    let open = |at: File, name| directory::open(&at, name, OFlags::DIRECTORY);
    Ok(parts(path).try_fold(root.try_clone()?, open)?)
}

/// Reads at most `limit` bytes of a regular file below a root. It is empty after an error.
fn read_file(root: &File, path: &[u8], limit: u64) -> Vec<u8> {
    let file = directory::open(root, path, OFlags::RDONLY).ok();
    let file = file.filter(|file| file.metadata().is_ok_and(|found| found.is_file()));
    let mut bytes = Vec::new();
    file.and_then(|file| file.take(limit).read_to_end(&mut bytes).ok())
        .map(|_| bytes)
        .unwrap_or_default()
}

/// Replaces an entry below a root by a file.
fn write_file(root: &File, path: &[u8], content: &[u8]) -> io::Result<()> {
    let (parent, name) = split(path);
    let parent = descend(root, parent)?;
    remove(&parent, name)?;
    directory::open(&parent, name, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)?
        .write_all(content)
}

fn origin(root: &File) -> Origin {
    serde_json::from_slice(&read_file(root, below_root(ORIGIN_PATH), MAX_ORIGIN))
        .unwrap_or_default()
}

/// Removes an entry with everything in it, except for mounts and the way to them.
fn remove(parent: &File, name: &[u8]) -> io::Result<()> {
    let flags = match directory::open(parent, name, OFlags::DIRECTORY) {
        Ok(inner) => {
            directory::names(&inner)?.iter().try_for_each(|name| remove(&inner, name))?;
            AtFlags::REMOVEDIR
        }
        Err(Errno::XDEV | Errno::NOENT) => return Ok(()),
        Err(_) => AtFlags::empty(),
    };
    match unlinkat(parent, name, flags) {
        Err(Errno::BUSY | Errno::NOTEMPTY) => Ok(()),
        removed => Ok(removed?),
    }
}

/// Prints the size of the changes of this container's system.
pub fn measure() -> ExitCode {
    let (bytes, _) = size(Path::new("/"), None);
    writeln!(io::stdout(), "{bytes}").map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}
