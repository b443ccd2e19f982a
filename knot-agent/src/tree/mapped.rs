//! Makes writes through a memory map visible.
//!
//! Linux sets the times of a file when a program writes to a clean page, and not at further writes to
//! that page. So a time stands for a content only if the file was written to disk after that time.
//!
//! `fdatasync` and `syncfs` do that, also through overlayfs. The cheaper `sync_file_range` does not reach
//! the upper file there, and a lease does not see its maps.

use std::{
    fs::{File, Metadata},
    io,
    os::unix::fs::MetadataExt as _,
};

use knot_protocol::clock::Timestamp;
use rustix::{
    fs::{fdatasync, fstatfs, syncfs},
    io::Errno,
};

/// How long a change counts as recent, in milliseconds. Linux takes the times of files from a clock that advances
/// every 10 ms at least.
const TICK: i64 = 100;
/// The same on file systems that round times to one or two seconds.
const ROUNDED_TICK: i64 = 3_000;
/// After this many single files, the whole file system is written. That costs one flush of the disk
/// instead of one for each file, but waits for the data of other spaces too.
const MAX_SINGLE_FILES: usize = 32;
/// The magic numbers of tmpfs, ramfs and hugetlbfs.
/// Writes through a map never change the times there, so the agent compares a hash of each file. It
/// cannot see a tmpfs below overlayfs.
const IN_MEMORY: [u32; 3] = [0x0102_1994, 0x8584_58f6, 0x9584_58f6];

/// Returns whether any change from `time` on gives an entry another time.
pub(super) fn is_settled(found: &Metadata, time: Timestamp) -> bool {
    let changed =
        found.ctime().saturating_mul(1_000).saturating_add(found.ctime_nsec() / 1_000_000);
    changed <= time.0 - if found.ctime_nsec() == 0 { ROUNDED_TICK } else { TICK }
}

/// The file system of one walk.
#[derive(Default)]
pub(super) struct FileSystem {
    is_in_memory: Option<bool>,
    /// When the last writing of all files began.
    cleaned: Option<Timestamp>,
    /// The number of files that were written one by one since then.
    single_files: usize,
}

impl FileSystem {
    /// Returns whether pages never become clean, so that only the content shows a change.
    pub(super) fn is_in_memory(&mut self, file: &File) -> bool {
        *self.is_in_memory.get_or_insert_with(|| {
            fstatfs(file).is_ok_and(|found| IN_MEMORY.contains(&(found.f_type as u32)))
        })
    }

    /// Ensures that the next write gives a file other times than those that were `found`.
    pub(super) fn clean(
        &mut self,
        file: &File,
        found: &Metadata,
        now: Timestamp,
    ) -> io::Result<()> {
        if found.len() == 0 || self.cleaned.is_some_and(|time| is_settled(found, time.min(now))) {
            return Ok(());
        }
        if self.single_files >= MAX_SINGLE_FILES && is_settled(found, now) {
            self.single_files = 0;
            // It also fails because of other files.
            if syncfs(file).is_ok() {
                self.cleaned = Some(now);
                return Ok(());
            }
        }
        self.single_files += 1;
        match fdatasync(file) {
            // File systems that nobody can write lack the call.
            Ok(()) | Err(Errno::INVAL | Errno::ROFS) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_files_share_one_flush() {
        let (file, mut system) = (tempfile::tempfile().unwrap(), FileSystem::default());
        file.set_len(1).unwrap();
        let found = file.metadata().unwrap();
        let later = |n: usize| Timestamp((found.ctime() + 60) * 1_000 + n as i64);
        (0..1_000).for_each(|n| system.clean(&file, &found, later(n)).unwrap());
        assert_eq!((system.cleaned, system.single_files), (Some(later(MAX_SINGLE_FILES)), 0));

        system.cleaned = Some(Timestamp(found.ctime() * 1_000));
        system.clean(&file, &found, later(0)).unwrap();
        assert_eq!(system.single_files, 1, "the file may have changed after the shared flush");
    }
}
