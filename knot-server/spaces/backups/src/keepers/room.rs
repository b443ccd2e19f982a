//! Decides how many bytes a keeper still accepts. knot's database is on the same file system.

/// The bounds of the default reserve, in bytes.
const DEFAULT_RESERVE: (u64, u64) = (1 << 30, 5 << 30);
/// The bytes that no write of a keeper ever takes. The reserve is at least twice as large.
pub(super) const UNTOUCHABLE: u64 = 64 << 20;
/// Pruning may exceed [`Limits::max_size`] by this many bytes, until it deletes the old packs.
const OVERDRAFT: u64 = 256 << 20;
/// The size of a backup of a few edits, in bytes. A keeper with less room is full.
pub(super) const SMALL_BACKUP: u64 = 64 << 10;

/// The disk space that a server offers to the copies of others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// The bytes that stay free. By default a tenth of the file system, from 1 to 5 GiB.
    pub reserve: Option<u64>,
    /// Maximum size of all copies, in bytes.
    pub max_size: Option<u64>,
}

/// The reason for a write. Pruning must write before it can delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Backup,
    Repacking,
    Reindexing,
}

/// The size of a file system, and its free part, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Capacity {
    pub(super) total: u64,
    pub(super) free: u64,
}

/// The bytes that a keeper has stored or promised.
#[derive(Debug, Default)]
pub(super) struct Account {
    limits: Limits,
    pub(super) stored: u64,
    /// The size of the writes in progress.
    promised: u64,
}

impl Account {
    pub(super) fn new(limits: Limits) -> Self {
        Self { limits, ..Self::default() }
    }

    pub(super) fn room(&self, disk: Capacity, purpose: Purpose) -> u64 {
        let (reserve, max_size) = self.bounds(disk, purpose);
        let room = disk.free.saturating_sub(reserve).min(max_size.saturating_sub(self.stored));
        room.saturating_sub(self.promised)
    }

    /// Returns how many bytes must be freed before backups get any room.
    pub(super) fn excess(&self, disk: Capacity) -> u64 {
        let (reserve, max_size) = self.bounds(disk, Purpose::Backup);
        reserve.saturating_sub(disk.free).max(self.stored.saturating_sub(max_size))
    }

    /// Returns the bytes that must stay free, and the most that may be stored.
    fn bounds(&self, disk: Capacity, purpose: Purpose) -> (u64, u64) {
        let default = (disk.total / 10).clamp(DEFAULT_RESERVE.0, DEFAULT_RESERVE.1);
        let reserve = self.limits.reserve.unwrap_or(default).max(2 * UNTOUCHABLE);
        let max_size = self.limits.max_size.unwrap_or(u64::MAX);
        match purpose {
            Purpose::Backup => (reserve, max_size),
            Purpose::Repacking => (reserve / 2, max_size.saturating_add(OVERDRAFT)),
            Purpose::Reindexing => (UNTOUCHABLE, u64::MAX),
        }
    }

    /// No refused write makes a keeper full, because all homes would then avoid it.
    pub(super) fn is_full(&self, disk: Capacity) -> bool {
        self.room(disk, Purpose::Backup) < SMALL_BACKUP
    }

    /// Returns whether a write fits. If so, it counts until [`Self::settle`].
    pub(super) fn promise(&mut self, disk: Capacity, purpose: Purpose, size: u64) -> bool {
        let fits = size <= self.room(disk, purpose);
        if fits {
            self.promised += size;
        }
        fits
    }

    pub(super) fn settle(&mut self, size: u64, is_written: bool) {
        self.promised = self.promised.saturating_sub(size);
        if is_written {
            self.stored += size;
        }
    }

    pub(super) fn release(&mut self, size: u64) {
        self.stored = self.stored.saturating_sub(size);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_writes_share_the_room_above_the_reserve() {
        let disk = Capacity { total: 20 << 30, free: (2 << 30) + 100 };
        let mut account = Account::default();
        assert!(account.promise(disk, Purpose::Backup, 60));
        assert!(!account.promise(disk, Purpose::Backup, 60));
        account.settle(60, false);
        assert!(account.promise(disk, Purpose::Backup, 100));
    }

    #[test]
    fn a_refused_write_leaves_the_room_to_others() {
        let disk = Capacity { total: 20 << 30, free: 10 << 30 };
        let mut account = Account::new(Limits { reserve: None, max_size: Some(12 << 20) });
        assert!(!account.promise(disk, Purpose::Backup, 16 << 20) && !account.is_full(disk));
        assert!(account.promise(disk, Purpose::Backup, 12 << 20) && account.is_full(disk));
        account.settle(13 << 20, true);
        assert_eq!(account.excess(disk), 1 << 20);
        assert_eq!(account.excess(Capacity { free: 1 << 30, ..disk }), 1 << 30);
    }

    #[test]
    fn pruning_may_use_the_reserve_but_never_all_of_it() {
        let rooms = |free| {
            [Purpose::Backup, Purpose::Repacking, Purpose::Reindexing]
                .map(|purpose| Account::default().room(Capacity { total: 20 << 30, free }, purpose))
        };
        assert_eq!(rooms(2 << 30), [0, 1 << 30, (2 << 30) - UNTOUCHABLE]);
        assert_eq!(rooms(UNTOUCHABLE + 5), [0, 0, 5]);
    }
}
