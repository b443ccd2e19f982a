//! The inodes of a file system. It can run out of them while it has room for bytes.

/// With fewer free inodes, a disk counts as full: a start or a backup creates several files.
const EXHAUSTED: u64 = 64;
/// Inodes are short if at most one of this many parts is free.
const PARTS: u64 = 10;

/// The inodes of a file system. By default, it has no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Inodes {
    /// The number of all inodes; 0 if the file system has no limit, like btrfs.
    pub total: u64,
    /// The number that ordinary users can still take.
    pub free: u64,
}

impl Inodes {
    /// Creates the value from `f_files` and `f_favail` of `statvfs`.
    pub fn new(total: u64, free: u64) -> Self {
        Self { total, free }
    }

    /// Returns whether new files may fail.
    pub fn are_exhausted(self) -> bool {
        self.total > 0 && self.free < EXHAUSTED
    }

    /// Returns a coarse upper bound of the free inodes if they are short, and 0 if they are exhausted.
    pub fn shortage(self) -> Option<u64> {
        if self.are_exhausted() {
            return Some(0);
        }
        (self.total > 0 && self.free <= self.total / PARTS).then(|| self.free.next_power_of_two())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_system_with_a_limit_runs_short() {
        for (total, free, expected) in [
            (0, 0, None),
            (500, u64::MAX, None),
            (10_000, 1_001, None),
            (10_000, 1_000, Some(1_024)),
            (10_000, 63, Some(0)),
        ] {
            assert_eq!(Inodes::new(total, free).shortage(), expected, "{free} of {total}");
        }
    }
}
