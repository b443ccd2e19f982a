//! Collects the documents that a task writes, and waits until other servers hold all of them.

use std::{cell::RefCell, collections::BTreeMap, time::Duration};

use tokio::{sync::oneshot, time::Instant};

use super::{CausalityToken, Committed, DurableError, Input, LONGEST_WAIT, Replica};
use crate::{
    id::{ChangeHash, DocId, Id},
    schema::Entity,
    sync::DocHeads,
};

/// The maximum number of documents that one caller waits for at a time.
const BATCH_LEN: usize = 128;

tokio::task_local! {
    static CURRENT: RefCell<Writes>;
}

/// Edits and deletions of any number of documents, each with its heads after the last one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Writes(BTreeMap<DocId, Vec<ChangeHash>>);

impl Writes {
    /// Runs `work`, and returns its output with all edits and deletions that it has committed.
    ///
    /// Records are left out, and so are the writes of tasks that `work` spawns. An enclosing call gets the writes too.
    pub async fn of<F: Future>(work: F) -> (F::Output, Self) {
        let collected = async { (work.await, CURRENT.with(RefCell::take)) };
        let (output, writes) = CURRENT.scope(RefCell::default(), collected).await;
        writes.0.iter().for_each(|(doc, heads)| Self::add_to_current(*doc, heads));
        (output, writes)
    }

    /// Adds the heads of a document, in place of earlier ones.
    pub fn add(&mut self, doc: DocId, heads: &[ChangeHash]) {
        self.0.insert(doc, heads.to_vec());
    }

    /// Returns whether there is no document.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the write of one document.
    pub fn get<E: Entity>(&self, id: Id<E>) -> Option<Committed<E>> {
        Some(Committed { id, heads: self.0.get(&id.into())?.clone() })
    }

    /// Returns a causality token for the writes. It covers at most
    /// [`MAX_DOCUMENTS`](super::MAX_DOCUMENTS) of them.
    pub fn token(&self) -> CausalityToken {
        let mut token = CausalityToken::new();
        self.0.iter().for_each(|(doc, heads)| token.add(*doc, heads));
        token
    }

    fn edits(&self) -> Vec<DocHeads> {
        self.0.iter().map(|(doc, heads)| DocHeads { doc: *doc, heads: heads.clone() }).collect()
    }

    /// Adds a write to those of the current task, if it collects them.
    pub(super) fn add_to_current(doc: DocId, heads: &[ChangeHash]) {
        let _ = CURRENT.try_with(|writes| writes.borrow_mut().add(doc, heads));
    }
}

/// The result of an edit, a deletion or a batch. `E` is the type of a single document.
pub trait Written<E> {
    /// Returns the documents that it has written.
    fn writes(&self) -> Writes;
}

impl Written<()> for Writes {
    fn writes(&self) -> Writes {
        self.clone()
    }
}

impl<E: Entity> Written<E> for Committed<E> {
    fn writes(&self) -> Writes {
        Writes([(self.id.into(), self.heads.clone())].into())
    }
}

macro_rules! pointers {
    ($($pointer:ty),+) => {$(
        impl<E, W: Written<E>> Written<E> for $pointer {
            fn writes(&self) -> Writes {
                W::writes(self)
            }
        }
    )+};
}

pointers!(&W, &mut W, Box<W>, std::sync::Arc<W>, std::rc::Rc<W>);

/// A write that has not been committed yet.
pub(super) enum PendingWrite {
    Edit(DocId),
    Deletion(DocId),
}

impl PendingWrite {
    pub(super) fn of(input: &Input) -> Option<Self> {
        match input {
            Input::Edit { doc, .. } => Some(Self::Edit(*doc)),
            Input::Delete { doc, .. } => Some(Self::Deletion(*doc)),
            _ => None,
        }
    }

    /// Adds the write to the [`Writes`] of the current task, if it collects them.
    pub(super) fn committed(self, heads: &[ChangeHash]) {
        match self {
            Self::Edit(doc) => Writes::add_to_current(doc, heads),
            Self::Deletion(doc) => Writes::add_to_current(doc, &[ChangeHash::TOMBSTONE]),
        }
    }
}

impl Replica {
    /// Waits up to `bound` until each of the writes is on `servers` servers, or on all linked ones if
    /// they are fewer. Returns the number that every write has reached, including this server.
    ///
    /// Servers count as for [`Replica::durable_on`]. More of them may hold the writes without having
    /// confirmed it.
    pub async fn copies(&self, writes: &Writes, servers: usize, bound: Duration) -> usize {
        let deadline = Instant::now() + bound.min(LONGEST_WAIT);
        let all = writes.edits();
        let mut copies = servers;
        for (number, batch) in all.chunks(BATCH_LEN).enumerate() {
            if number > 0 && Instant::now() >= deadline {
                return 1;
            }
            while copies > 1 {
                match self.batch_durable_on(batch, copies, deadline).await {
                    Ok(held) => {
                        copies = held;
                        break;
                    }
                    Err(DurableError::TooFew { linked, .. }) => copies = linked,
                    Err(_) => return 1,
                }
            }
        }
        copies.max(1)
    }

    /// Like [`Replica::durable_on`], for all of the writes. Also fails if a deletion has beaten one of them.
    #[cfg(feature = "net")]
    pub(crate) async fn all_kept_on(
        &self,
        writes: &Writes,
        servers: usize,
        deadline: Instant,
    ) -> Result<(), DurableError> {
        for batch in writes.edits().chunks(BATCH_LEN) {
            let held = self.batch_durable_on(batch, servers, deadline).await?;
            if held < servers {
                return Err(DurableError::NotYet { wanted: servers, held });
            }
        }
        for (doc, heads) in &writes.0 {
            let bound = deadline.saturating_duration_since(Instant::now());
            if self.is_deleted_without(*doc, heads, bound).await {
                return Err(DurableError::Deleted);
            }
        }
        Ok(())
    }

    /// Returns on how many servers each edit is at the deadline, or `servers` as soon as all are.
    async fn batch_durable_on(
        &self,
        edits: &[DocHeads],
        servers: usize,
        deadline: Instant,
    ) -> Result<usize, DurableError> {
        let bound = deadline.saturating_duration_since(Instant::now());
        let mut responses = Vec::new();
        for edit in edits.iter().cloned() {
            let (reply, response) = oneshot::channel();
            let reply = Box::new(move |outcome| {
                reply.send(outcome).ok();
            });
            let sent = self.send(Input::DurableOn { edit, servers, bound, reply }).await;
            sent.map_err(|_| DurableError::Stopped)?;
            responses.push(response);
        }
        let mut fewest = servers;
        for response in responses {
            match response.await.map_err(|_| DurableError::Stopped)? {
                Err(DurableError::NotYet { held, .. }) => fewest = fewest.min(held),
                outcome => outcome?,
            }
        }
        Ok(fewest)
    }
}
