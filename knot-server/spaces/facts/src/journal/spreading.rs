//! Sends this server's lines to other servers, so that a journal outlives the servers that wrote it.
//!
//! A holder adds the lines that it lacks, and never drops a copy on request. So a repeated message does no harm, and
//! neither does a sender that was restored without its journals.
//!
//! Whenever the connected servers change, a holder also passes its copies on. So the next loss finds enough of them.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    hash::{BuildHasher as _, RandomState},
    time::Duration,
};

use futures_util::future::BoxFuture;
use knot_core::{
    id::{Id, ServerId},
    model::Space,
};
use tokio::time::{Instant, sleep, timeout_at};

use super::{Journals, Line, store::Part};
use crate::rendezvous::rank;

/// The number of other servers that get each line.
const COPIES: usize = 2;
/// The minimum time between two rounds.
const PAUSE: Duration = Duration::from_millis(100);
/// How often to look for new holders, and to ask again those that have failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The other servers, as holders of copies.
pub trait Holders: Send + Sync {
    /// Returns the servers that this one is connected to.
    fn linked(&self) -> Vec<ServerId>;

    /// Sends lines, and returns whether the server has stored them within a limited time. `writer` is the server
    /// that has written them, unless that is this one.
    fn send(
        &self,
        to: ServerId,
        writer: Option<ServerId>,
        space: Id<Space>,
        lines: Vec<Line>,
    ) -> BoxFuture<'_, bool>;
}

/// A sender's knowledge of the copies of its lines.
#[derive(Default)]
struct Sender {
    linked: BTreeSet<ServerId>,
    /// The servers that get nothing until the next retry.
    failed: BTreeSet<ServerId>,
    /// The hashes of the lines that each holder has confirmed.
    held: BTreeMap<(Part, ServerId), HashSet<u64>>,
    hasher: RandomState,
    /// The parts with too few copies.
    behind: BTreeSet<Part>,
}

impl Journals {
    /// Copies this server's lines to other servers, until the future is dropped.
    pub async fn spread(self, holders: impl Holders) {
        let mut sender = Sender::default();
        loop {
            sender.failed.clear();
            let stored = self.parts().await;
            sender.held.retain(|(part, _), _| stored.contains(part));
            let (mut due, retry) = (std::mem::take(&mut sender.behind), Instant::now());
            loop {
                due.append(&mut self.0.changed.lock());
                sender.round(&self, &holders, std::mem::take(&mut due)).await;
                sleep(PAUSE).await;
                let woken = timeout_at(retry + RETRY_INTERVAL, self.0.has_changed.notified()).await;
                if woken.is_err() || retry.elapsed() >= RETRY_INTERVAL {
                    break;
                }
            }
        }
    }
}

impl Sender {
    /// Copies the new lines of these parts, or of all if the connected servers have changed.
    async fn round(&mut self, journals: &Journals, holders: &dyn Holders, mut due: BTreeSet<Part>) {
        let linked = BTreeSet::from_iter(holders.linked());
        if linked != self.linked {
            // A server can return without its copies.
            self.held.retain(|(_, holder), _| linked.contains(holder));
            self.linked = linked;
            due.extend(journals.parts().await);
        }
        for part in due {
            if self.copy(journals, holders, part).await < COPIES.min(self.linked.len()) {
                self.behind.insert(part);
            }
        }
    }

    /// Returns the number of servers that now have all lines of a part.
    async fn copy(&mut self, journals: &Journals, holders: &dyn Holders, part: Part) -> usize {
        let mut candidates = Vec::from_iter(self.linked.difference(&self.failed).copied());
        if candidates.is_empty() {
            return 0;
        }
        rank(part.space.uuid(), &mut candidates, |server| (*server, 1));
        let Ok(lines) = journals.read_part(part).await else { return 0 };
        let hashes = Vec::from_iter(lines.iter().map(|line| self.hasher.hash_one(line)));
        let mut complete = 0;
        for holder in candidates {
            let held = self.held.remove(&(part, holder)).unwrap_or_default();
            let mut missing = Vec::new();
            for (line, hash) in lines.iter().zip(&hashes) {
                if !held.contains(hash) {
                    missing.push(line.clone());
                }
            }
            if missing.is_empty() || holders.send(holder, part.writer, part.space, missing).await {
                self.held.insert((part, holder), HashSet::from_iter(hashes.iter().copied()));
                complete += 1;
            } else {
                self.failed.insert(holder);
            }
            if complete == COPIES {
                break;
            }
        }
        complete
    }
}
