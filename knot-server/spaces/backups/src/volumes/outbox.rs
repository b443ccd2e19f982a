//! Holds the packs of a backup back until their size is known. So a backup is judged by the bytes that it sends, after
//! deduplication and compression, and one that must wait has sent nothing.

use std::{collections::VecDeque, fmt};

use bytes::Bytes;
use rustic_core::FileType;

use crate::bucket::SizeClass;

/// The new objects of one backup.
pub(super) struct Outbox {
    admits: Box<dyn Fn(SizeClass) -> bool + Send + Sync>,
    /// The size of all objects so far, in bytes.
    total: u64,
    /// The names and contents of those that are not stored yet. Each pack comes before its index file.
    pub(super) waiting: VecDeque<(String, Bytes)>,
}

/// The next step of a backup after a new object.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Hold,
    /// The backup stores all waiting objects.
    Send,
    /// The backup must end.
    Refuse,
}

impl Outbox {
    pub(super) fn new(admits: impl Fn(SizeClass) -> bool + Send + Sync + 'static) -> Self {
        Self { admits: Box::new(admits), total: 0, waiting: VecDeque::new() }
    }

    /// Adds an object. rustic ends each reading with an index file, so no pack stays behind.
    pub(super) fn add(&mut self, kind: FileType, name: String, content: Bytes) -> Verdict {
        self.total += content.len() as u64;
        self.waiting.push_back((name, content));
        let size = SizeClass::of(self.total);
        if kind == FileType::Pack && size < SizeClass::Huge {
            Verdict::Hold
        } else if (self.admits)(size) {
            Verdict::Send
        } else {
            Verdict::Refuse
        }
    }
}

impl fmt::Debug for Outbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outbox").field("total", &self.total).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packs_wait_for_their_index_unless_the_backup_is_huge() {
        let verdicts = |largest: SizeClass, kinds: [FileType; 2], size: usize| {
            let mut outbox = Outbox::new(move |size| size <= largest);
            kinds.map(|kind| outbox.add(kind, String::new(), vec![0_u8; size].into()))
        };
        let (short, long) = ([FileType::Pack, FileType::Index], [FileType::Pack; 2]);
        assert_eq!(verdicts(SizeClass::Small, short, 100 << 10), [Verdict::Hold, Verdict::Send]);
        assert_eq!(verdicts(SizeClass::Small, short, 200 << 10), [Verdict::Hold, Verdict::Refuse]);
        assert_eq!(verdicts(SizeClass::Large, long, 16 << 20), [Verdict::Hold, Verdict::Refuse]);
        assert_eq!(verdicts(SizeClass::Huge, long, 16 << 20), [Verdict::Hold, Verdict::Send]);
    }
}
