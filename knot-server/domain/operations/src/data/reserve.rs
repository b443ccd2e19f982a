//! Disk space that a server sets aside, so that it can still start, sign users in and delete once its
//! disk is full.
//!
//! Whatever has filled the disk may take the released space too. So the reserve is released in small
//! pieces, just before each use, and each use leaves some for the more important ones. The pieces are
//! files, because a disk can also run out of inodes.
//!
//! The reserve does not work on ZFS, which reserves no space for the files that `fallocate` allocates.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use rustix::fs::{FallocateFlags, fallocate, statvfs};

use super::make_private;

/// Name of the reserve in the data directory.
const DIRECTORY: &str = "reserve";
/// Size of a piece, in bytes.
const PIECE_SIZE: u64 = 256 << 10;
/// Number of pieces.
const PIECES: u64 = 64;
/// The reserve grows only while this much is free, so that it never fills a disk itself.
const PLENTY: Room = Room { bytes: 12 << 20, files: 128 };

/// What the reserve is used for, from the least to the most important.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Storing changes of other servers, which may be deletions.
    Replication,
    /// Signing a user in.
    SignIn,
    /// Deleting or stopping something, or ending access.
    Removal,
    /// Starting the server.
    Start,
}

impl Purpose {
    /// Returns the room that this needs, and the number of pieces that it must leave.
    fn share(self) -> (Room, u64) {
        let (pieces, leaves) = match self {
            Self::Replication => (4, 40),
            Self::SignIn => (1, 24),
            Self::Removal => (4, 8),
            Self::Start => (2, 0),
        };
        (Room { bytes: pieces * PIECE_SIZE, files: 8 }, leaves)
    }
}

/// Free space and free inodes.
#[derive(Clone, Copy, Debug)]
struct Room {
    bytes: u64,
    files: u64,
}

/// The reserve of a data directory. Its pieces are numbered from 0, and the last one goes first.
#[derive(Clone, Debug)]
pub struct Reserve {
    data: PathBuf,
}

impl Reserve {
    /// Returns the reserve of a data directory.
    pub fn of(data: &Path) -> Self {
        Self { data: data.to_owned() }
    }

    /// Releases pieces until the disk has room for a purpose. Returns whether it has.
    pub fn make_room(&self, purpose: Purpose) -> bool {
        let (needed, leaves) = purpose.share();
        for number in (leaves..PIECES).rev() {
            if self.has(needed) {
                return true;
            }
            if fs::remove_file(self.piece(number)).is_ok() {
                tracing::warn!(?purpose, left = number, "disk full: released part of the reserve");
            }
        }
        self.has(needed)
    }

    /// Creates the missing pieces, as far as the disk has plenty of room.
    pub fn refill(&self) -> io::Result<()> {
        let is_complete = |path: &PathBuf| path.metadata().is_ok_and(|it| it.len() == PIECE_SIZE);
        for path in (0..PIECES).map(|number| self.piece(number)).filter(|path| !is_complete(path)) {
            if !self.has(PLENTY) {
                break;
            }
            make_private(&self.data.join(DIRECTORY))?;
            let file =
                File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
            fallocate(file, FallocateFlags::empty(), 0, PIECE_SIZE)?;
        }
        Ok(())
    }

    fn piece(&self, number: u64) -> PathBuf {
        self.data.join(DIRECTORY).join(number.to_string())
    }

    /// Returns whether the disk has this much room. Some file systems report no limits.
    fn has(&self, room: Room) -> bool {
        let Ok(disk) = statvfs(&self.data) else { return true };
        (disk.f_blocks == 0 || disk.f_bavail.saturating_mul(disk.f_frsize) >= room.bytes)
            && (disk.f_files == 0 || disk.f_favail >= room.files)
    }
}
