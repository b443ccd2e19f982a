//! Memos: bytes that are stored on this server only, in the same commit as a write.
//!
//! A program that keeps a second log of its writes, such as one for auditors, would have to wait for
//! the disk twice. With a memo it can write that log later, and finish the job after a crash.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt, mem,
    sync::{Arc, OnceLock, Weak},
};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{CausalityToken, Replica};
use crate::{clock::Timestamp, store::Store, wire};

/// Maximum number of rows from the oldest memo in use to the newest. Older ones are deleted.
const MAX_ROWS: usize = 65_536;

tokio::task_local! {
    static CURRENT: Memo;
}

/// A memo about the writes of one piece of work. Clones share it.
///
/// It stays in the store until its last clone is dropped, and perhaps a little longer. After a restart,
/// [`Replica::take_memos`] returns it. Not every store keeps memos; see [`Memo::stored`].
#[derive(Clone)]
pub struct Memo(Arc<Inner>);

struct Inner {
    describe: Box<dyn Fn() -> Option<Bytes> + Send + Sync>,
    /// Set before the first write.
    header: OnceLock<Option<Header>>,
    /// The writes that were committed together with the memo.
    writes: Mutex<CausalityToken>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Header {
    /// Identifies the rows of one memo.
    id: u64,
    time: Timestamp,
    text: Bytes,
}

/// The stored form of a [`Memo`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredMemo {
    /// The time of the first write.
    pub time: Timestamp,
    /// The memo's content.
    pub text: Bytes,
    /// The documents that were changed or deleted, with their heads after that.
    pub writes: CausalityToken,
}

impl fmt::Debug for Memo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Memo").field(&self.stored()).finish()
    }
}

impl Memo {
    /// Creates a memo. `describe` returns its content just before the first write, or `None` if there
    /// is nothing to store.
    pub fn new(describe: impl Fn() -> Option<Bytes> + Send + Sync + 'static) -> Self {
        let (header, writes) = Default::default();
        Self(Arc::new(Inner { describe: Box::new(describe), header, writes }))
    }

    /// Runs `work`, and stores the memo with each of its edits and deletions. Writes of tasks that
    /// `work` spawns are left out.
    pub fn scope<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), work)
    }

    /// Returns what is durable; `None` if nothing has changed yet, or the store keeps no memos.
    pub fn stored(&self) -> Option<StoredMemo> {
        let Header { time, text, .. } = self.header()?;
        let writes = Some(self.0.writes.lock().clone()).filter(|writes| !writes.is_empty())?;
        Some(StoredMemo { time: *time, text: text.clone(), writes })
    }

    fn header(&self) -> Option<&Header> {
        self.0.header.get()?.as_ref()
    }
}

impl Replica {
    /// Returns the memos that earlier runs have left in the store, oldest first. Later calls return
    /// none.
    pub fn take_memos(&self) -> Vec<Memo> {
        mem::take(&mut self.shown.memos.lock())
    }
}

/// Returns the memo to store with a write of the current task.
pub(super) fn for_write() -> Option<Memo> {
    let memo = CURRENT.try_with(Memo::clone).ok()?;
    let header = memo.0.header.get_or_init(|| {
        Some(Header { id: rand::random(), time: Timestamp::now(), text: (memo.0.describe)()? })
    });
    header.is_some().then(|| memo.clone())
}

/// The rows of memos in a store.
#[derive(Debug, Default)]
pub(super) struct Rows {
    is_supported: bool,
    /// The number of each row with its memo, oldest first.
    rows: VecDeque<(u64, Weak<Inner>)>,
    next: u64,
}

impl Rows {
    /// Reads the memos of a store. Documents do not depend on them, so a failure is only logged.
    pub(super) fn open(store: &mut dyn Store) -> (Self, Vec<Memo>) {
        let stored =
            store.memos().inspect_err(|error| tracing::error!(%error, "cannot read memos"));
        let Ok(Some(stored)) = stored else { return Default::default() };
        let mut rows = Self { is_supported: true, ..Self::default() };
        let (mut all, mut by_id) = (Vec::new(), BTreeMap::new());
        for (number, bytes) in stored {
            rows.next = rows.next.max(number.saturating_add(1));
            let Ok((header, writes)) = wire::decode::<(Header, CausalityToken)>(&bytes) else {
                tracing::error!(number, "damaged memo, which is skipped");
                continue;
            };
            let memo = by_id.entry(header.id).or_insert_with(|| {
                let memo = Memo::new(|| None);
                memo.0.header.get_or_init(|| Some(header));
                all.push(memo.clone());
                memo
            });
            memo.0.writes.lock().extend(&writes);
            rows.rows.push_back((number, Arc::downgrade(&memo.0)));
        }
        (rows, all)
    }

    /// Gives the store the memos for its next write, and tells it which ones it may delete.
    pub(super) fn stage(&mut self, store: &mut dyn Store, memos: &[(Memo, CausalityToken)]) {
        if !self.is_supported {
            return;
        }
        let is_over = |rows: &VecDeque<(u64, Weak<Inner>)>| {
            rows.len() > MAX_ROWS || rows.front().is_some_and(|(_, memo)| memo.strong_count() == 0)
        };
        while is_over(&self.rows) {
            self.rows.pop_front();
        }
        let keep_from = self.rows.front().map_or(self.next, |(number, _)| *number);
        let mut new = Vec::new();
        for (memo, writes) in memos {
            // A row that cannot be decoded is reported when it is read.
            new.push((self.next, wire::encode(&(memo.header(), writes)).unwrap_or_default()));
            self.rows.push_back((self.next, Arc::downgrade(&memo.0)));
            self.next += 1;
        }
        store.stage_memos(new, keep_from);
    }

    /// Records that staged memos are durable.
    pub(super) fn committed(&self, memos: &[(Memo, CausalityToken)]) {
        for (memo, writes) in memos.iter().filter(|_| self.is_supported) {
            memo.0.writes.lock().extend(writes);
        }
    }
}
