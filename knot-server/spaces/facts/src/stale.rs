//! Tells which of many results must be computed again, where each belongs to one document but also
//! depends on others, on records or on the time. An index cannot follow these.

use std::{
    collections::{BTreeSet, HashMap},
    mem,
};

use knot_core::{
    clock::Timestamp,
    id::DocId,
    replica::{Changed, Watch},
};

/// The expiry of a result that must be computed each time.
pub const AT_ONCE: Timestamp = Timestamp(i64::MIN);

/// The documents whose results may be outdated.
#[derive(Debug, PartialEq, Eq)]
pub enum Stale {
    /// All of them. Earlier results must be dropped, since their documents may be gone.
    All,
    /// These, which need not exist.
    Some(BTreeSet<DocId>),
}

impl Stale {
    /// No result is outdated.
    pub const NONE: Self = Self::Some(BTreeSet::new());

    /// Returns that the results of these documents may be outdated.
    pub fn of(documents: impl IntoIterator<Item = impl Into<DocId>>) -> Self {
        Self::Some(documents.into_iter().map(Into::into).collect())
    }
}

/// Collects the changes and expiries between two uses of the results.
#[derive(Debug)]
pub struct Tracker {
    watch: Watch,
    is_all_stale: bool,
    expiries: HashMap<DocId, Timestamp>,
    by_expiry: BTreeSet<(Timestamp, DocId)>,
}

impl Tracker {
    /// Creates a tracker for results that depend on what `watch` reports. At first, all are stale.
    pub fn new(watch: Watch) -> Self {
        Self { watch, is_all_stale: true, expiries: HashMap::new(), by_expiry: BTreeSet::new() }
    }

    /// Makes all results stale.
    pub fn expire_all(&mut self) {
        self.is_all_stale = true;
    }

    /// Sets when the result of a document becomes stale even without a change.
    pub fn set_expiry(&mut self, doc: DocId, expiry: Option<Timestamp>) {
        if let Some(earlier) = self.expiries.remove(&doc) {
            self.by_expiry.remove(&(earlier, doc));
        }
        if let Some(expiry) = expiry {
            self.expiries.insert(doc, expiry);
            self.by_expiry.insert((expiry, doc));
        }
    }

    /// Like [`Tracker::take`], for results that depend only on their own document and its records.
    pub fn take_changed(&mut self) -> Stale {
        self.take(AT_ONCE, |changed| Stale::of([changed.subject()]))
    }

    /// Returns what has become stale since the last call. `affected` tells that for one change.
    pub fn take(&mut self, now: Timestamp, affected: impl Fn(Changed) -> Stale) -> Stale {
        let expired = self.by_expiry.iter().take_while(|(expiry, _)| *expiry <= now);
        let mut stale: BTreeSet<_> = expired.map(|(_, doc)| *doc).collect();
        // All at once, so that new changes cannot keep the loop running.
        for changed in Vec::from_iter(std::iter::from_fn(|| self.watch.try_next())) {
            match (!self.is_all_stale).then(|| affected(changed)) {
                Some(Stale::Some(documents)) => stale.extend(documents),
                Some(Stale::All) | None => self.expire_all(),
            }
        }
        if mem::take(&mut self.is_all_stale) {
            (self.expiries, self.by_expiry) = Default::default();
            return Stale::All;
        }
        stale.iter().for_each(|doc| self.set_expiry(*doc, None));
        Stale::Some(stale)
    }
}
