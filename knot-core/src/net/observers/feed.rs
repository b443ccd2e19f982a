//! The queue of changes that all observers of a server read, each at its own position.
//!
//! Patches are encoded here, once for all observers. A member does not remember which state of a document an observer
//! holds: it sends the patch of each commit, and the observer skips those that begin at another state.

use std::{collections::BTreeSet, sync::Arc};

use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, broadcast, watch},
    task::coop::consume_budget,
};
use tokio_util::sync::CancellationToken;

use super::grant::ObserverGrant;
use crate::{
    id::Kind,
    net::scheduler::Scheduler,
    replica::{Changed, Replica, Step},
    schema::Entity as _,
    sync::observing::{MAX_MEMBER_FRAME, Update},
    wire,
};

/// An observer may fall this many changes behind.
const QUEUE_LEN: usize = 16_384;
/// Maximum size of the patches in the queue, in bytes. Further changes have none.
const MAX_PATCH_BYTES: usize = 16 << 20;

/// A subject that has changed.
#[derive(Clone)]
pub(super) struct Change {
    pub(super) subject: Changed,
    /// `None` if observers need the current items.
    pub(super) patches: Option<Arc<Patches>>,
}

/// The patches of one document since its previous [`Change`].
pub(super) struct Patches {
    pub(super) frames: Vec<u8>,
    /// See [`Step::document_len`].
    document_len: usize,
    _room: OwnedSemaphorePermit,
}

impl Patches {
    /// Returns `None` if the document is shorter than its patches, or if they do not fit into the queue.
    fn encode(steps: &[Step], room: &Arc<Semaphore>) -> Option<Self> {
        let (mut frames, document_len) = (Vec::new(), steps.last().map_or(0, Step::document_len));
        for step in steps {
            let update = Update::Patch { patch: step.to_patch() };
            frames.extend(wire::encode_frame(&update, MAX_MEMBER_FRAME).ok()?);
            if frames.len() > document_len {
                return None;
            }
        }
        let permit = Arc::clone(room).try_acquire_many_owned(frames.len().try_into().ok()?);
        Some(Self { frames, document_len, _room: permit.ok()? })
    }

    /// Returns the patches of several changes of one document, unless one has none, or the document is shorter.
    pub(super) fn of_all(changes: Vec<Option<Arc<Self>>>) -> Option<Vec<Arc<Self>>> {
        let all = changes.into_iter().collect::<Option<Vec<_>>>()?;
        let len: usize = all.iter().map(|one| one.frames.len()).sum();
        all.iter().any(|one| len <= one.document_len).then_some(all)
    }
}

#[derive(Clone)]
pub(super) struct Feed {
    pub(super) changes: broadcast::Sender<Change>,
    /// Signals each change of a grant, also to sessions that wait for their observer.
    pub(super) grants: watch::Sender<()>,
    /// An observer has asked for patches of these kinds.
    patched: Arc<Mutex<BTreeSet<Kind>>>,
}

impl Feed {
    /// Passes on the changes of a replica until `stop` is cancelled.
    pub(super) fn start(replica: &Replica, scheduler: &Scheduler, stop: CancellationToken) -> Self {
        let feed = Self {
            changes: broadcast::Sender::new(QUEUE_LEN),
            grants: watch::Sender::new(()),
            patched: Arc::default(),
        };
        let Self { changes, grants, patched } = feed.clone();
        let (trail, mut watch) = (replica.trail(), replica.watch(&[]));
        let room = Arc::new(Semaphore::new(MAX_PATCH_BYTES));
        let pass_on = stop.run_until_cancelled_owned(async move {
            loop {
                let (subject, mut patches) = (watch.next().await, None);
                if let Changed::Document(doc) = subject {
                    if doc.kind == ObserverGrant::KIND {
                        grants.send_replace(());
                    }
                    let is_wanted =
                        changes.receiver_count() > 0 && patched.lock().contains(&doc.kind);
                    let steps =
                        trail.as_ref().and_then(|trail| trail.take(doc)).filter(|_| is_wanted);
                    patches = steps.and_then(|steps| Patches::encode(&steps, &room)).map(Arc::new);
                }
                // Fails only while there is no observer.
                changes.send(Change { subject, patches }).ok();
                consume_budget().await;
            }
        });
        scheduler.spawn(async {
            pass_on.await;
        });
        feed
    }

    /// Gives later changes of these kinds their patches.
    pub(super) fn patch(&self, kinds: &BTreeSet<Kind>) {
        self.patched.lock().extend(kinds);
    }
}
