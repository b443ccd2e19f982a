//! Limits what one backup sends to a keeper, so that a space that does not fit leaves room for the others.
//!
//! From the first object that does not fit, the backup *withholds* all objects, and only adds up their sizes. It then
//! fails, and its home knows how much room it needs. No index on the keeper ever names a withheld pack.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use bytes::Bytes;
use parking_lot::Mutex;

use super::{error::Fault, names::Part, room::SMALL_BACKUP};

/// A backup leaves one in this many bytes of a keeper's room to others.
const HEADROOM_DIVISOR: u64 = 8;
/// The most bytes that it leaves.
const MAX_HEADROOM: u64 = 1 << 30;

/// The room of one backup on a keeper. Clones share it.
#[derive(Clone, Debug)]
pub struct Allowance(Arc<Shared>);

/// A backup's use of its [`Allowance`]. Sizes are in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Spent {
    /// The size of the objects that it has sent.
    pub sent: u64,
    /// The size of those that it has not sent. Unless this is 0, the backup fails.
    pub withheld: u64,
    /// The room that the keeper lacks for all objects.
    pub missing: u64,
    /// Whether the keeper has its snapshot.
    pub is_committed: bool,
}

#[derive(Debug)]
struct Shared {
    count: Mutex<Count>,
    /// Set at the end, if the backup has left data that a later one can use.
    has_leftovers: Arc<AtomicBool>,
}

#[derive(Debug)]
struct Count {
    /// The size of the largest backup that fits.
    room: u64,
    /// How far the keeper exceeds its limits, in bytes.
    excess: u64,
    /// The most bytes that are sent.
    limit: u64,
    spent: Spent,
}

impl Allowance {
    pub(crate) fn new(room: u64, excess: u64, has_leftovers: Arc<AtomicBool>) -> Self {
        let room = room - (room / HEADROOM_DIVISOR).min(MAX_HEADROOM);
        let count = Mutex::new(Count { room, excess, limit: room, spent: Spent::default() });
        Self(Arc::new(Shared { count, has_leftovers }))
    }

    /// Makes the backup only find out whether it fits, unless it is very small.
    pub fn only_measure(&self) {
        let mut count = self.0.count.lock();
        count.limit = count.limit.min(SMALL_BACKUP);
    }

    /// Returns what the backup has sent and withheld so far.
    pub fn spent(&self) -> Spent {
        let count = self.0.count.lock();
        let missing = match (count.spent.sent + count.spent.withheld).saturating_sub(count.room) {
            0 => 0,
            missing => missing.saturating_add(count.excess),
        };
        Spent { missing, ..count.spent }
    }

    /// Sends an object, or withholds it. Only the withholding of a snapshot is an error.
    pub(super) async fn spend(
        &self,
        part: Option<Part>,
        size: u64,
        send: impl Future<Output = Result<Bytes, Fault>>,
    ) -> Result<(), Fault> {
        let is_snapshot = part == Some(Part::Snapshot);
        let is_admitted = self.0.count.lock().admit(size);
        if is_admitted {
            match send.await {
                Ok(_) => {
                    self.0.count.lock().spent.is_committed |= is_snapshot;
                    return Ok(());
                }
                Err(Fault::Full) => self.0.count.lock().note_refusal(size),
                Err(fault) => return Err(fault),
            }
        }
        if is_snapshot { Err(Fault::Full) } else { Ok(()) }
    }
}

impl Count {
    /// Returns whether an object is sent.
    fn admit(&mut self, size: u64) -> bool {
        let is_admitted = self.spent.withheld == 0 && self.spent.sent + size <= self.limit;
        if is_admitted {
            self.spent.sent += size;
        } else {
            self.spent.withheld += size;
        }
        is_admitted
    }

    /// Notes that others have taken the room for an object.
    fn note_refusal(&mut self, size: u64) {
        self.spent.sent -= size;
        self.spent.withheld += size;
        self.room = self.room.min(self.spent.sent);
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let Spent { sent, withheld, is_committed, .. } = self.count.get_mut().spent;
        if sent > SMALL_BACKUP && withheld == 0 && !is_committed {
            self.has_leftovers.store(true, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    /// Returns the bytes that are sent, withheld and missing after these packs, if the keeper accepts them or not.
    async fn after(allowance: Allowance, packs: &[(u64, bool)]) -> [u64; 3] {
        for &(size, is_accepted) in packs {
            let reply = if is_accepted { Ok(Bytes::new()) } else { Err(Fault::Full) };
            allowance.spend(Some(Part::Pack), size, ready(reply)).await.unwrap();
        }
        let committed = allowance.spend(Some(Part::Snapshot), 0, ready(Ok(Bytes::new()))).await;
        let Spent { sent, withheld, missing, is_committed } = allowance.spent();
        assert_eq!([committed.is_ok(), is_committed], [withheld == 0; 2]);
        [sent, withheld, missing]
    }

    #[tokio::test]
    async fn after_an_object_that_does_not_fit_a_backup_only_measures() {
        let room = |room, excess| Allowance::new(room, excess, Arc::default());
        assert_eq!(after(room(800, 0), &[(600, true), (100, true)]).await, [700, 0, 0]);
        assert_eq!(
            after(room(800, 0), &[(600, true), (150, true), (9, true)]).await,
            [600, 159, 59]
        );
        assert_eq!(
            after(room(800, 0), &[(300, true), (150, false), (9, true)]).await,
            [300, 159, 159]
        );
        assert_eq!(after(room(0, 5_000), &[(9, true)]).await, [0, 9, 5_009]);

        for (size, expected) in [(9, [9, 0, 0]), (1 << 20, [0, 1 << 20, 0])] {
            let measuring = room(1 << 30, 0);
            measuring.only_measure();
            assert_eq!(after(measuring, &[(size, true)]).await, expected);
        }
    }
}
