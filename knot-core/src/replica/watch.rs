//! Subscriptions to changes on this replica.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt,
    sync::{Arc, Weak},
    time::Duration,
};

use foldhash::HashSet;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

use crate::{
    id::{DocId, Kind},
    schema::{Entity, Field},
};

/// The average time between two wake-ups of a [relaxed](Watch::relaxed) watch, at least.
const RELAXED_INTERVAL: Duration = Duration::from_millis(10);
/// The number of wake-ups that may follow each other faster.
const RELAXED_BURST: u32 = 32;

/// The keys that a commit has written, for the documents in which nothing else has happened.
pub(super) type PlainEdits = BTreeMap<DocId, BTreeSet<Arc<str>>>;

/// A subject that changed. Read the replica for its current state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Changed {
    /// A document was created, changed or deleted.
    Document(DocId),
    /// A record or a server's presence about this subject changed.
    Record(DocId),
}

impl Changed {
    /// Returns the document that has changed, or that the record is about.
    pub fn subject(self) -> DocId {
        match self {
            Self::Document(doc) | Self::Record(doc) => doc,
        }
    }
}

/// A stream of the subjects that have changed since the watch was created.
///
/// If a subject changes again before it is read from the stream, it is reported only once, and the
/// reader then finds its newest state. So a slow watcher misses nothing, and holds at most one
/// entry for each subject. Subjects are ordered by their first change, so one that changes
/// constantly does not delay the others.
///
/// Watches learn of a change in the order of their creation. So whoever is woken by a watch finds
/// the change in all older watches too.
#[derive(Debug)]
pub struct Watch {
    shared: Arc<Shared>,
    /// For a relaxed watch: when all its wake-ups so far would be over, at the average interval.
    paid_until: Option<Instant>,
}

struct Shared {
    wanted: Box<dyn Fn(Changed) -> bool + Send + Sync>,
    queue: Mutex<Queue>,
    notify: Notify,
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").field("queue", &self.queue).finish_non_exhaustive()
    }
}

/// Changes that the watcher has not read yet, each subject once.
#[derive(Debug, Default)]
struct Queue {
    order: VecDeque<Changed>,
    all: HashSet<Changed>,
    /// Set while the reader wakes up by a timer, unless a record changes.
    is_resting: bool,
    /// See [`Watch::ignoring`].
    ignored: Vec<(Kind, &'static str)>,
}

impl Queue {
    fn ignores(&self, changed: Changed, edits: &PlainEdits) -> bool {
        let Changed::Document(doc) = changed else { return false };
        let is_ignored = |key: &Arc<str>| self.ignored.contains(&(doc.kind, key));
        !self.ignored.is_empty() && edits.get(&doc).is_some_and(|keys| keys.iter().all(is_ignored))
    }
}

impl Watch {
    /// Lets the reader sleep for up to 10 ms while documents change hundreds of times a second. Many
    /// changes at a time cost far less than a wake-up for each. Records still wake it at once.
    ///
    /// [`Watch::next`] then needs a tokio runtime with timers.
    #[must_use]
    pub fn relaxed(self) -> Self {
        Self { paid_until: Some(Instant::now()), ..self }
    }

    /// Lets the watch skip edits that write only these fields. It may still report them. It always
    /// reports creations, deletions, and changes that are concurrent with others.
    #[must_use]
    pub fn ignoring<E: Entity, T>(self, fields: &[Field<E, T>]) -> Self {
        self.shared.queue.lock().ignored.extend(fields.iter().map(|field| (E::KIND, field.key())));
        self
    }

    /// Waits for the next subject that changed. Cancel-safe.
    pub async fn next(&mut self) -> Changed {
        loop {
            let rest =
                self.paid_until.and_then(|paid| paid.checked_sub(RELAXED_INTERVAL * RELAXED_BURST));
            let rest = rest.filter(|until| *until > Instant::now());
            self.shared.queue.lock().is_resting = rest.is_some();
            if let Some(changed) = self.shared.take() {
                return changed;
            }
            let notified = self.shared.notify.notified();
            match rest {
                None => notified.await,
                Some(until) => {
                    if timeout_at(until, notified).await.is_ok() {
                        continue;
                    }
                }
            }
            self.paid_until =
                self.paid_until.map(|paid| paid.max(Instant::now()) + RELAXED_INTERVAL);
        }
    }

    /// Returns the next subject that changed, if there is one.
    pub fn try_next(&mut self) -> Option<Changed> {
        self.shared.take()
    }

    /// Returns the number of subjects that wait for the reader.
    #[cfg(feature = "net")]
    pub(crate) fn backlog(&self) -> usize {
        self.shared.queue.lock().order.len()
    }

    /// Reports a subject as changed.
    pub(super) fn add(&self, changed: Changed) {
        self.shared.add(std::iter::once(changed), &PlainEdits::new());
    }
}

impl Shared {
    fn take(&self) -> Option<Changed> {
        let mut queue = self.queue.lock();
        let next = queue.order.pop_front()?;
        queue.all.remove(&next);
        Some(next)
    }

    fn add(&self, changed: impl Iterator<Item = Changed>, edits: &PlainEdits) {
        let mut wanted = changed.filter(|changed| (self.wanted)(*changed)).peekable();
        if wanted.peek().is_none() {
            return;
        }
        let mut queue = self.queue.lock();
        let mut wakes = false;
        for changed in wanted {
            if queue.ignores(changed, edits) {
                continue;
            }
            wakes |= !queue.is_resting || matches!(changed, Changed::Record(_));
            if queue.all.insert(changed) {
                queue.order.push_back(changed);
            }
        }
        drop(queue);
        if wakes {
            self.notify.notify_one();
        }
    }
}

/// All watches of a replica.
#[derive(Debug, Default)]
pub(super) struct Watches(Mutex<Vec<Weak<Shared>>>);

impl Watches {
    /// Returns a watch of these kinds, or of all kinds if `kinds` is empty.
    pub(super) fn watch(&self, kinds: &[Kind]) -> Watch {
        let kinds = kinds.to_vec();
        self.watch_where(move |changed| kinds.is_empty() || kinds.contains(&changed.subject().kind))
    }

    /// Returns a watch of the documents of one kind, without records and presence.
    pub(super) fn watch_documents(&self, kind: Kind) -> Watch {
        self.watch_where(
            move |changed| matches!(changed, Changed::Document(doc) if doc.kind == kind),
        )
    }

    /// Returns a watch of the changes that `wanted` selects.
    pub(super) fn watch_where(
        &self,
        wanted: impl Fn(Changed) -> bool + Send + Sync + 'static,
    ) -> Watch {
        let (queue, notify) = Default::default();
        let shared = Arc::new(Shared { wanted: Box::new(wanted), queue, notify });
        let mut watches = self.0.lock();
        watches.retain(|watch| watch.strong_count() > 0);
        watches.push(Arc::downgrade(&shared));
        Watch { shared, paid_until: None }
    }

    pub(super) fn notify(&self, changed: &BTreeSet<Changed>) {
        self.notify_with(changed, &PlainEdits::new());
    }

    /// Like [`Watches::notify`], but lets watches skip some of the `edits`.
    pub(super) fn notify_with(&self, changed: &BTreeSet<Changed>, edits: &PlainEdits) {
        if changed.is_empty() {
            return;
        }
        let watches = self.0.lock();
        for watch in watches.iter().filter_map(Weak::upgrade) {
            watch.add(changed.iter().copied(), edits);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;
    use uuid::Uuid;

    use super::*;
    use crate::{id::Id, model::Space};

    #[test]
    fn watches_learn_of_a_change_in_the_order_of_their_creation() {
        let watches = Watches::default();
        let (mut first, mut second) = (watches.watch(&[]), watches.watch(&[]));
        let change = Changed::Document(Id::<Space>::default().into());
        std::thread::scope(|scope| {
            // Whoever notifies the watches cannot get past the second one.
            let second_queue = second.shared.queue.lock();
            scope.spawn(|| watches.notify(&BTreeSet::from([change])));
            let deadline = Instant::now() + Duration::from_secs(60);
            while first.try_next().is_none() {
                assert!(Instant::now() < deadline, "the first watch did not learn of the change");
                std::thread::yield_now();
            }
            drop(second_queue);
        });
        assert_eq!(second.try_next(), Some(change));
    }

    fn space(n: u128) -> DocId {
        Id::<Space>::from_uuid(Uuid::from_u128(n)).into()
    }

    /// Changes a subject each millisecond. Returns how long each waited for a relaxed reader.
    async fn delays(changed: fn(DocId) -> Changed) -> Vec<Duration> {
        let watches = Watches::default();
        let mut watch = watches.watch(&[]).relaxed();
        let reader = tokio::spawn(async move {
            let mut read = Vec::new();
            while read.len() < 500 {
                read.push((watch.next().await, Instant::now()));
            }
            read
        });
        let mut written = Vec::new();
        for n in 0..500 {
            advance(Duration::from_millis(1)).await;
            watches.notify(&[changed(space(n))].into());
            written.push((changed(space(n)), Instant::now()));
            tokio::task::yield_now().await;
        }
        let both = written.into_iter().zip(reader.await.unwrap());
        let delay = |((subject, then), (read, now))| {
            assert_eq!(subject, read);
            now - then
        };
        both.map(delay).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_relaxed_watch_delays_only_long_series_of_documents() {
        let of_documents = delays(Changed::Document).await;
        assert!(of_documents[..RELAXED_BURST as usize].iter().all(Duration::is_zero));
        assert!(of_documents.iter().filter(|delay| delay.is_zero()).count() < 150);
        assert!(of_documents.iter().all(|delay| *delay <= RELAXED_INTERVAL));
        assert!(delays(Changed::Record).await.iter().all(Duration::is_zero));
    }
}
