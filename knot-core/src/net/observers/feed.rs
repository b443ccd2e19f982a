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
    replica::{Changed, Patcher, Replica, Step},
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
    /// About the encoded size of the resulting document, in bytes.
    document_len: usize,
    _room: OwnedSemaphorePermit,
}

impl Patches {
    /// Returns `None` if the document is shorter than its patches, or if they do not fit into the queue.
    fn encode(
        steps: Vec<Step>,
        patcher: &mut Patcher,
        needs_sums: bool,
        room: &Arc<Semaphore>,
    ) -> Option<Self> {
        let (mut frames, mut document_len) = (Vec::new(), 0);
        for step in steps {
            let (patch, len) = patcher.patch(&step, needs_sums);
            document_len = len;
            frames.extend(wire::encode_frame(&Update::Patch { patch }, MAX_MEMBER_FRAME).ok()?);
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
    /// Each observer of 0.4.0 subscribes before its comparison. It skips the earlier patches, which lack its checksum.
    pub(super) old_observers: watch::Sender<()>,
    /// An observer has asked for patches of these kinds.
    patched: Arc<Mutex<BTreeSet<Kind>>>,
}

impl Feed {
    /// Passes on the changes of a replica until `stop` is cancelled.
    pub(super) fn start(replica: &Replica, scheduler: &Scheduler, stop: CancellationToken) -> Self {
        let feed = Self {
            changes: broadcast::Sender::new(QUEUE_LEN),
            grants: watch::Sender::new(()),
            old_observers: watch::Sender::new(()),
            patched: Arc::default(),
        };
        let Self { changes, grants, old_observers, patched } = feed.clone();
        let (trail, mut watch) = (replica.trail(), replica.watch(&[]));
        let room = Arc::new(Semaphore::new(MAX_PATCH_BYTES));
        let pass_on = stop.run_until_cancelled_owned(async move {
            let mut patcher = Patcher::default();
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
                    // Read after the steps, so that it covers each commit after a subscription.
                    let needs_sums = old_observers.receiver_count() > 0;
                    let encode = |steps| Patches::encode(steps, &mut patcher, needs_sums, &room);
                    patches = steps.and_then(encode).map(Arc::new);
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
