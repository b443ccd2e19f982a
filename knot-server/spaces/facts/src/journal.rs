//! The journals of confined spaces: what their tokens have requested, and what their gates have seen.
//!
//! Each server stores the lines that it has observed, and sends copies to two others, which pass them on. A reader asks all servers. No
//! request waits for the disk or for a copy: a line is queued, and another thread masks and appends it.
//! Only the starting commit and the pushed branches are also in the database, and so in its backups.
//!
//! So a crash can lose the last entries. A stop loses the hosts that the home has not yet read from
//! the gate. The input of a command appears when its connection ends.

mod extract;
mod line;
mod mask;
mod spreading;
mod store;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use knot_core::{
    agent::gate_events::Event,
    id::{Id, ServerId},
    model::Space,
    replica::Replica,
    secrets::Keyring,
};
use parking_lot::Mutex;
use tokio::{runtime::Handle, sync::Notify, task::spawn_blocking, time::sleep};
use tokio_util::sync::CancellationToken;

pub use self::extract::Extract;
use self::store::{Part, Store};
pub use self::{
    line::{Kind, Line, MAX_RAW_TEXT, Pushed, UNCONFIRMED, quote},
    mask::{diff_mask, review_mask},
    spreading::Holders,
};

/// An upper bound for one server's lines about a space as JSON, in bytes.
pub const MAX_SIZE: u64 = 8 << 20;
/// Maximum size of the copies about a space that one server sends to a reader, as JSON and in bytes.
pub const MAX_COPIES_SIZE: u64 = 4 * MAX_SIZE;
/// Maximum number of lines about one space that wait for the disk. A gate's reports can arrive all at once.
const MAX_QUEUED: usize = 2_500;
/// How often to remove the journals of spaces that can no longer be undeleted.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3_600);

/// This server's part of all journals; clones share it.
#[derive(Clone)]
pub struct Journals(Arc<Inner>);

struct Inner {
    keyring: Keyring,
    queue: Mutex<BTreeMap<Id<Space>, Vec<Line>>>,
    store: Mutex<Store>,
    /// This server's parts with lines that [`Journals::spread`] has not seen yet.
    changed: Mutex<BTreeSet<Part>>,
    has_changed: Notify,
    /// The spaces with lines that [`Journals::publish_extracts`] has not seen yet.
    unpublished: Mutex<BTreeSet<Id<Space>>>,
    has_unpublished: Notify,
}

impl Journals {
    /// Uses the journals in this directory, which is created when it is first needed.
    pub fn new(directory: PathBuf, keyring: Keyring) -> Self {
        let store = Mutex::new(Store::new(directory));
        let (queue, changed, has_changed) = (Mutex::default(), Mutex::default(), Notify::new());
        let (unpublished, has_unpublished) = (Mutex::default(), Notify::new());
        Self(Arc::new(Inner {
            keyring,
            queue,
            store,
            changed,
            has_changed,
            unpublished,
            has_unpublished,
        }))
    }

    /// Queues a line, and returns at once. If the queue is full, the journal gets a [gap](Kind::Gap) instead.
    pub fn add(&self, space: Id<Space>, mut line: Line) {
        line.shorten(MAX_RAW_TEXT);
        let mut queue = self.0.queue.lock();
        let is_first = queue.is_empty();
        let lines = queue.entry(space).or_default();
        if lines.len() <= MAX_QUEUED {
            lines.push(if lines.len() < MAX_QUEUED { line } else { line.gap() });
        }
        drop(queue);
        if is_first && let Ok(runtime) = Handle::try_current() {
            let inner = Arc::clone(&self.0);
            runtime.spawn_blocking(move || inner.flush());
        }
    }

    /// Like [`Self::add`], for a fetch, push or refusal of this server's git gate. Ignores a space that is not confined.
    pub fn add_event(&self, space: Id<Space>, event: Event) {
        let replica = self.0.keyring.replica();
        let found = replica.get(space).or_else(|| replica.deleted(space));
        if let Some(about) = found.and_then(|found| Line::about(replica, &found)) {
            self.add(space, about.with_event(event));
        }
    }

    /// Returns this server's lines about a space, including those that were queued.
    ///
    /// # Errors
    /// A file cannot be read.
    pub async fn read(&self, space: Id<Space>) -> io::Result<Vec<Line>> {
        let inner = Arc::clone(&self.0);
        let read = spawn_blocking(move || {
            inner.flush();
            inner.store.lock().read(space)
        });
        read.await?
    }

    /// Stores a copy of the lines that the server `from` has written, unless their space is deleted permanently.
    ///
    /// # Errors
    /// A file cannot be read or written.
    pub async fn keep(&self, from: ServerId, space: Id<Space>, lines: Vec<Line>) -> io::Result<()> {
        if is_gone(self.0.keyring.replica(), space) {
            return Ok(());
        }
        let inner = Arc::clone(&self.0);
        spawn_blocking(move || inner.store.lock().keep(from, space, &lines)).await?
    }

    /// Returns this server's copies of other servers' lines about a space. A copy that cannot be read is a gap.
    pub async fn read_copies(&self, space: Id<Space>) -> Vec<Line> {
        let inner = Arc::clone(&self.0);
        let gap = || vec![Line::default()];
        let read = spawn_blocking(move || {
            let store = inner.store.lock();
            let copies = store.copies().into_iter();
            Vec::from_iter(copies.flat_map(|copy| copy.read(space).unwrap_or_else(|_| gap())))
        });
        read.await.unwrap_or_else(|_| gap())
    }

    async fn parts(&self) -> BTreeSet<Part> {
        let inner = Arc::clone(&self.0);
        spawn_blocking(move || inner.store.lock().parts()).await.unwrap_or_default()
    }

    async fn read_part(&self, part: Part) -> io::Result<Vec<Line>> {
        let inner = Arc::clone(&self.0);
        spawn_blocking(move || inner.store.lock().read_part(part)).await?
    }

    /// Removes old journals until `stop` is cancelled, and then writes the queued lines.
    pub async fn maintain(self, stop: CancellationToken) {
        while stop.run_until_cancelled(sleep(SWEEP_INTERVAL)).await.is_some() {
            let inner = Arc::clone(&self.0);
            let swept = spawn_blocking(move || {
                inner.store.lock().remove_if(&|space| is_gone(inner.keyring.replica(), space));
            });
            swept.await.ok();
        }
        spawn_blocking(move || self.0.flush()).await.ok();
    }
}

/// Returns whether a space can no longer be undeleted.
fn is_gone(replica: &Replica, space: Id<Space>) -> bool {
    replica.tombstone(space).is_some() && replica.deleted(space).is_none()
}

impl Inner {
    fn flush(&self) {
        let (mut store, replica) = (self.store.lock(), self.keyring.replica());
        let queue = std::mem::take(&mut *self.queue.lock());
        for (id, lines) in queue {
            let Some(space) = replica.get(id).or_else(|| replica.deleted(id)) else { continue };
            let mask = mask::present(&self.keyring, &space);
            for mut line in lines {
                (line.text, line.detail) = (mask.text(&line.text), mask.text(&line.detail));
                line.shorten(line::MAX_TEXT);
                store.append(id, &line);
            }
            self.changed.lock().insert(Part { space: id, writer: None });
            self.has_changed.notify_one();
            self.unpublished.lock().insert(id);
            self.has_unpublished.notify_one();
        }
    }
}
