//! Reads SQLite's write-ahead log directly. <https://sqlite.org/fileformat2.html> has the format.
//!
//! SQLite takes a frame with a wrong checksum for the end of the log, and silently drops all later
//! commits. That is right only for the last commit, which a crash may have interrupted.

use std::{
    fs,
    io::{self, IoSlice, Seek as _, SeekFrom, Write as _},
    path::{Path, PathBuf},
};

use bytes::{Buf as _, Bytes};

use crate::store::Error;

/// SQLite's default, in bytes. A damaged file cannot be asked for it.
pub(super) const PAGE_SIZE: usize = 4_096;
/// Number of zeros that [`pad`] appends: room for some 200 small commits.
const PADDING: usize = 1 << 20;
const HEADER_LEN: usize = 32;
const FRAME_HEADER_LEN: usize = 24;

/// One version of a page.
pub(super) struct Frame {
    pub(super) number: u32,
    pub(super) page: Bytes,
    /// Whether this is the last frame of a commit.
    commits: bool,
    /// Whether the checksum follows from that of the frame before.
    intact: bool,
}

/// Returns the path of a database's log.
pub(super) fn path_of(database: &Path) -> PathBuf {
    let mut log = database.as_os_str().to_owned();
    log.push("-wal");
    log.into()
}

/// Appends zeros to the log if SQLite has changed its length from `padded`. Returns the new length.
///
/// A commit that overwrites them takes half as long, since the file system has no metadata to write.
pub(super) fn pad(log: &Path, padded: u64) -> io::Result<u64> {
    let mut file = fs::File::options().append(true).open(log)?;
    // Not `metadata`: after that, Linux updates the modification time at each write.
    let length = file.seek(SeekFrom::End(0))?;
    if length == padded {
        return Ok(length);
    }
    // One small buffer many times: a large one would cost a page fault for each of its pages.
    let zeros = [IoSlice::new(&[0; PAGE_SIZE]); PADDING / PAGE_SIZE];
    Ok(length + file.write_vectored(&zeros)? as u64)
}

/// Returns an error if SQLite would drop commits that were acknowledged.
pub(super) fn check(log: &Path) -> Result<(), Error> {
    match hides_commits(&frames(log)?) {
        true => Err(Error::Damaged("a frame of the write-ahead log has a wrong checksum".into())),
        false => Ok(()),
    }
}

/// Returns whether more than the last commit follows a damaged frame.
pub(super) fn hides_commits(frames: &[Frame]) -> bool {
    let hidden = frames.iter().skip_while(|frame| frame.intact);
    // Each commit that fails on a full disk overwrites the one before, so what is left of several
    // such commits is not intact from one's end to the next one's end.
    hidden.collect::<Vec<_>>().split_inclusive(|frame| frame.commits).skip(1).any(|commit| {
        commit.iter().all(|frame| frame.intact) && commit.last().is_some_and(|frame| frame.commits)
    })
}

/// Returns all frames, oldest first; none if the log is absent. Checkpoints truncate the log, which
/// limits its size and leaves no obsolete frames. Padding appears as frames that are not intact.
pub(super) fn frames(log: &Path) -> Result<Vec<Frame>, Error> {
    let mut bytes = match fs::read(log) {
        Ok(bytes) if bytes.len() >= HEADER_LEN => Bytes::from(bytes),
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(Error::Failed {
                what: "reading the write-ahead log",
                source: error.into(),
            });
        }
        _ => return Ok(Vec::new()),
    };
    let mut header = bytes.split_to(24);
    let sum = (bytes.get_u32(), bytes.get_u32());
    // After a damaged header, the first frame counts as damaged, and the others can have any salt.
    let header_is_intact = checksum((0, 0), &header) == sum && sum != (0, 0);
    let own_salt = header.split_off(16).get_u64();
    let (mut previous, mut frames) = (if header_is_intact { sum } else { (0, 0) }, Vec::new());
    while bytes.len() >= FRAME_HEADER_LEN + PAGE_SIZE {
        let begun = checksum(previous, &bytes.slice(..8));
        let (number, commits, salt) = (bytes.get_u32(), bytes.get_u32() > 0, bytes.get_u64());
        previous = (bytes.get_u32(), bytes.get_u32());
        let page = bytes.split_to(PAGE_SIZE);
        let intact = checksum(begun, &page) == previous && (salt == own_salt || !header_is_intact);
        frames.push(Frame { number, page, commits, intact });
    }
    Ok(frames)
}

fn checksum(start: (u32, u32), bytes: &[u8]) -> (u32, u32) {
    let pairs = bytes.as_chunks::<4>().0.as_chunks::<2>().0;
    pairs.iter().fold(start, |(a, b), [first, second]| {
        let a = a.wrapping_add(u32::from_ne_bytes(*first)).wrapping_add(b);
        (a, b.wrapping_add(u32::from_ne_bytes(*second)).wrapping_add(a))
    })
}
