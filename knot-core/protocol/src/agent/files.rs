//! Trees of files as streams: the content of a volume or a home directory, for backups and moves.
//!
//! A stream is a sequence of [`Item`]s, one in each frame. It lists the root first, and then the
//! entries of each directory in the order of their names' bytes, depth first. Reading and writing
//! use the same stream, and neither waits for a reply between two files.

mod scope;
mod sequence;

use std::{fmt, io};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use uuid::Uuid;

pub use self::{
    scope::{Purpose, Scope},
    sequence::{InvalidStream, Sequence},
};

/// The id of a space's home directory. Other trees have the id of their volume on the engine.
pub const HOME: Uuid = Uuid::nil();
/// Maximum length of one [`Item::Data`], in bytes.
pub const MAX_DATA: usize = 64 << 10;
/// Maximum length of a path, in bytes.
pub const MAX_PATH: usize = 16 << 10;
/// Maximum number of names in a path.
pub const MAX_DEPTH: usize = 256;
/// Maximum number of entries and problems in a tree.
pub const MAX_ENTRIES: usize = 10_000_000;

/// The program of a command that runs the agent's own executable.
pub const OWN_PROGRAM: &str = "/proc/self/exe";
/// The argument with which the agent unpacks a `tar` archive from stdin. The directory follows, and can be `~`.
pub const PUT_BACK: &str = "put-back";
/// The argument with which the agent prints a file, or nothing if there is none. The path follows, and can begin with `~`.
pub const SHOW_FILE: &str = "show-file";

/// A request about the trees of a space. An [`Answer`](super::Answer) follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// List the trees. The agent sends one frame with their ids. Since 0.3, the agent of a space adds a [`Pulse`].
    Trees,
    /// Read a tree. The server sends the stamps of the files that it has ([`write_stamps`]), and the
    /// agent replies with the stream.
    Read {
        /// Id of the tree.
        tree: Uuid,
    },
    /// Make a tree equal to the stream that the server sends. The agent replies with one
    /// [`Written`]. Only helpers accept this request.
    Write {
        /// Id of the tree.
        tree: Uuid,
    },
}

/// Signs of life in a space. They tell its home whether files can have changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Pulse {
    /// Two marks are equal only if no program of the space has run between them, and no client has used it. Services do
    /// not count. `None` if a program is at work, or if the agent cannot tell.
    pub mark: Option<u64>,
    /// Seconds since the space was last in use, as in [`Report::idle`](super::Report::idle).
    pub idle: u64,
}

/// The reply to a stream that was sent for [`Request::Write`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Written {
    /// All files are on disk.
    Done {
        /// The first owners and extended attributes that the file system did not accept.
        inexact: Vec<Problem>,
    },
    /// The tree is incomplete.
    Failed(Problem),
}

/// One frame of a stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Item {
    /// An entry. If it is a file, `Data` and `Hole` items follow that add up to exactly its size.
    Entry(Entry),
    /// A file whose [`Stamp`] the receiver has named. No content follows.
    Unchanged(Entry),
    /// The next bytes of a file, at most [`MAX_DATA`].
    Data(Bytes),
    /// The next bytes of a file are this number of zeros.
    Hole(u64),
    /// Something is missing from the stream. If the path is that of the previous entry, the content
    /// of that entry is unreliable.
    Problem(Problem),
    /// The last item. A stream without it was interrupted.
    End,
}

/// A file, directory, symbolic link or named pipe. Streams omit sockets and devices, which hold no data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The names below the root, joined by `/`; empty for the root. They need not be UTF-8.
    pub path: Bytes,
    /// The type.
    pub kind: Kind,
    /// The permission bits of `st_mode`, including set-user-id, set-group-id and sticky.
    pub mode: u32,
    /// The id of the owner.
    pub user: u32,
    /// The id of the group.
    pub group: u32,
    /// The time of the last modification, which programs can set.
    pub modified: FileTime,
    /// A value that each change of the entry changes, derived from the time of the inode's last change.
    /// `None` if the next change could go unnoticed, for example because the last one was so recent.
    pub changed: Option<FileTime>,
    /// The inode number. Hard links in a tree share it.
    pub inode: u64,
    /// The number of hard links.
    pub links: u64,
    /// The names and values of extended attributes, including access control lists.
    pub attributes: Vec<(Bytes, Bytes)>,
}

/// The type of an [`Entry`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// A directory.
    #[default]
    Directory,
    /// A regular file.
    File {
        /// The length in bytes.
        size: u64,
    },
    /// A symbolic link.
    Symlink {
        /// The content of the link.
        target: Bytes,
    },
    /// A named pipe.
    Fifo,
}

/// A time in a file system: seconds since 1970, and nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FileTime(pub i64, pub u32);

/// An entry that could not be read or written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// The path, as in [`Entry::path`].
    pub path: Bytes,
    /// The cause, for users.
    pub cause: String,
}

impl Problem {
    /// The cause for a file whose content is there, but not from one moment. Fixed by the protocol.
    pub const CHANGED: &str = "the file changed while it was read";
    /// The cause with which stored snapshots of early releases list a device. Such a problem is no gap.
    pub const DEVICE: &str = "device files are not copied";
}

/// Escapes control characters, because the space has chosen the text.
impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = String::from_utf8_lossy(&self.path);
        write!(f, "/{}: {}", path.escape_debug(), self.cause.escape_debug())
    }
}

/// Identifies one version of a file at one path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp(u128);

impl Entry {
    /// Returns a hash of the path, size, inode and both times; `None` if this is not a file, or if
    /// it must be read again next time.
    pub fn stamp(&self) -> Option<Stamp> {
        let Kind::File { size } = self.kind else { return None };
        let mut hash = Sha256::new();
        for FileTime(seconds, nanoseconds) in [self.modified, self.changed?] {
            hash.update(seconds.to_be_bytes());
            hash.update(nanoseconds.to_be_bytes());
        }
        hash.update(size.to_be_bytes());
        hash.update(self.inode.to_be_bytes());
        hash.update(&self.path);
        hash.finalize().first_chunk().map(|bytes| Stamp(u128::from_be_bytes(*bytes)))
    }

    /// Returns the names in the path.
    pub fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.path.split(|byte| *byte == b'/').skip(usize::from(self.path.is_empty()))
    }
}

/// Sends stamps: their number in 8 bytes, and 16 bytes for each, all big-endian.
pub async fn write_stamps(to: &mut (impl AsyncWrite + Unpin), stamps: &[Stamp]) -> io::Result<()> {
    to.write_u64(stamps.len() as u64).await?;
    for Stamp(stamp) in stamps {
        to.write_u128(*stamp).await?;
    }
    to.flush().await
}

/// Receives the stamps of [`write_stamps`], at most [`MAX_ENTRIES`].
pub async fn read_stamps(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<Stamp>> {
    let count = from.read_u64().await?;
    if count > MAX_ENTRIES as u64 {
        return Err(io::Error::other(InvalidStream::TooLong));
    }
    let mut stamps = Vec::new();
    for _ in 0..count {
        stamps.push(Stamp(from.read_u128().await?));
    }
    Ok(stamps)
}
