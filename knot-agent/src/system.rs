//! The [system](knot_protocol::agent::system) of a container: its start, and its changes.
//!
//! The first start notes every entry of the image in a baseline. An entry that differs from that is a change.
//! Without a baseline, all entries are.

mod baseline;
mod changes;
mod enter;
mod stream;
#[cfg(test)]
mod tests;
mod unpack;

use std::{
    env,
    ffi::OsString,
    fs::{self, File},
    io::{self, Read as _, Write as _},
    path::Path,
    process::ExitCode,
    sync::mpsc,
    thread,
};

pub use knot_protocol::agent::system::{ENTER, JOB, MEASURE};
use knot_protocol::{
    agent::{
        files::{Item, Written},
        system::{ASIDE_PATH, Job, ORIGIN_PATH, Origin, PACKED_PATH, VISITED_ROOT},
    },
    clock::Timestamp,
};
use rustix::{
    fs::{AtFlags, OFlags, unlinkat},
    io::Errno,
};

use self::baseline::Baseline;
pub use self::enter::enter;
pub(crate) use self::{changes::size, stream::read};
use crate::tree::{self, directory};

/// File that marks a system in which the creation commands have succeeded.
pub(crate) const CREATED_PATH: &str = "/.knot/created";
/// The directories that each start empties.
const TEMPORARY: [&[u8]; 2] = [b"run", b"tmp"];
/// Maximum number of items between the reader and the writer of a job.
const QUEUE_CAPACITY: usize = 64;
/// Maximum size of an [`Origin`], in bytes.
const MAX_ORIGIN: u64 = 64 << 10;

/// Returns whether the tree at this path is a system.
pub(crate) fn is_root(path: &Path) -> bool {
    path == Path::new("/") || path == Path::new(VISITED_ROOT)
}

/// Returns whether a path belongs to the engine, the kernel or knot, and so is never a change.
fn is_foreign(path: &[u8]) -> bool {
    const NAMES: [&[u8]; 6] =
        [b".dockerenv", b".knot/agent", baseline::PATH, b"dev", b"proc", b"sys"];
    path.starts_with(b".knot-") || NAMES.contains(&path) || TEMPORARY.contains(&path)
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

/// Returns whether the tree of a system has all its files.
fn is_whole(root: &File) -> bool {
    let json = read_file(root, ORIGIN_PATH.trim_start_matches('/').as_bytes(), MAX_ORIGIN);
    serde_json::from_slice(&json).is_ok_and(|origin: Origin| origin.is_whole)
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

/// Carries out the [`Job`] in the first argument.
pub fn carry_out(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let job = serde_json::from_slice(arguments.next().unwrap_or_default().as_encoded_bytes());
    match job.map_err(io::Error::from).and_then(run) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn run(job: Job) -> io::Result<()> {
    // The container may become an image.
    fs::remove_file(env::current_exe()?)?;
    let open = |path: &str| directory::open_root(Path::new(path));
    let root = open("/")?;
    match job {
        Job::Unpack => {
            Baseline::write(&root)?;
            unpack::unpack(&open(PACKED_PATH)?, &root)
        }
        Job::Pack => copy(open(PACKED_PATH)?, |emit| read(&root, Vec::new(), emit)),
        Job::SetAside => copy(open(ASIDE_PATH)?, |emit| {
            stream::differences(&root, &Baseline::read(&root), Vec::new(), emit)
        }),
        Job::SetPackedAside => copy(open(ASIDE_PATH)?, |emit| {
            tree::read::read(&open(PACKED_PATH)?, Vec::new(), Timestamp::now, emit)
        }),
        _ => Err(io::ErrorKind::Unsupported.into()),
    }
}

/// Makes a tree equal to the stream that `read` emits. Fails if anything is missing from it.
fn copy(
    to: File,
    read: impl FnOnce(&mut dyn FnMut(Item) -> io::Result<()>) -> io::Result<()>,
) -> io::Result<()> {
    let (sender, items) = mpsc::sync_channel(QUEUE_CAPACITY);
    let writer = thread::spawn(move || tree::write::write(to, items.into_iter()));
    let mut unreadable = None;
    let sent = read(&mut |item| {
        if let Item::Problem(problem) = &item {
            unreadable.get_or_insert_with(|| format!("cannot read {problem}"));
        }
        sender.send(item).map_err(|_| io::ErrorKind::BrokenPipe.into())
    });
    drop(sender);
    let written = writer.join().map_err(|_| io::Error::other("the writer has crashed"))?;
    match (sent, written) {
        (Err(error), _) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
        (_, Written::Failed(problem)) => Err(io::Error::other(format!("cannot write {problem}"))),
        (_, Written::Done { .. }) => unreadable.map_or(Ok(()), |why| Err(io::Error::other(why))),
    }
}
