//! Preconditions: a piece of work writes only if a document still has the version that its caller saw.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use super::EditError;
use crate::id::{ChangeHash, DocId};

tokio::task_local! {
    static CURRENT: Precondition;
}

/// The version that a document must have when a piece of work first changes something. Clones share it.
///
/// The replica compares the versions inside the commit, so it also notices edits that were still queued.
#[derive(Clone, Debug)]
pub struct Precondition(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    doc: DocId,
    heads: Vec<ChangeHash>,
    /// Whether the work has tried to write the document.
    is_concerned: AtomicBool,
    /// Whether the work has changed something. Later writes follow from that change.
    is_spent: AtomicBool,
    has_failed: AtomicBool,
}

impl Precondition {
    /// Requires that a document exists, and has exactly these heads.
    pub fn new(doc: DocId, heads: &[ChangeHash]) -> Self {
        let (is_concerned, is_spent, has_failed) = Default::default();
        Self(Arc::new(Inner { doc, heads: heads.to_vec(), is_concerned, is_spent, has_failed }))
    }

    /// Runs `work`. Its writes fail with [`EditError::Outdated`] unless the first one includes the
    /// document, and finds this version. Writes of tasks that `work` spawns are not checked.
    pub fn scope<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), work)
    }

    /// Returns whether a write was refused.
    pub fn has_failed(&self) -> bool {
        self.0.has_failed.load(Relaxed)
    }

    /// Returns whether the work has tried to write the document.
    pub fn is_concerned(&self) -> bool {
        self.0.is_concerned.load(Relaxed)
    }

    pub(super) fn doc(&self) -> DocId {
        self.0.doc
    }

    /// Decides on a write. `heads` are those of the document, if it exists.
    pub(super) fn check(&self, heads: Option<&[ChangeHash]>) -> Result<(), EditError> {
        let expected = &self.0.heads;
        let is_same = heads.is_some_and(|heads| {
            heads.len() == expected.len() && heads.iter().all(|head| expected.contains(head))
        });
        if !(is_same && self.is_concerned()) {
            self.0.has_failed.store(true, Relaxed);
        }
        if self.has_failed() { Err(EditError::Outdated(self.0.doc)) } else { Ok(()) }
    }

    /// Records that a write has changed something.
    pub(super) fn spend(&self) {
        self.0.is_spent.store(true, Relaxed);
    }
}

/// Returns the precondition for a write of the current task. `includes` tells its documents.
pub(super) fn for_write(includes: impl FnOnce(DocId) -> bool) -> Option<Precondition> {
    let current = CURRENT.try_with(Precondition::clone).ok()?;
    current.0.is_concerned.fetch_or(includes(current.0.doc), Relaxed);
    (!current.0.is_spent.load(Relaxed)).then_some(current)
}
