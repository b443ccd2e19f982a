//! One server's local database: typed reads, edits, records and watches, replicated to its peers.
//!
//! Reads come from memory and show committed data only. An edit returns once it is durable on this
//! server; it never waits for others. Updates from peers are also stored before readers see them.

mod ages;
mod authored;
mod batch;
mod blocking;
mod catch_up;
mod changes;
mod core;
mod deleted;
mod durable;
mod erase;
pub(crate) mod erasure;
mod error;
mod export;
mod fork;
pub(crate) mod grace;
mod health;
mod history;
mod import;
mod index;
mod indexes;
mod inventory;
pub(crate) mod keys;
mod live_table;
mod live_writer;
mod marks;
mod memo;
#[cfg(feature = "net")]
mod observed;
mod pacing;
mod precondition;
mod propose;
mod recent;
mod records;
mod seen;
mod service;
mod shared;
mod shared_view;
mod statistics;
mod steady;
mod token;
#[cfg(feature = "net")]
mod trail;
mod typed;
mod undelete;
mod views;
mod wait;
mod watch;
pub(crate) mod witness;
mod writes;

#[cfg(feature = "sim")]
use std::collections::{BTreeMap, BTreeSet};
use std::{
    fmt,
    ops::RangeInclusive,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, OnceLock, Weak, atomic::Ordering::Relaxed},
};

pub use self::core::DurableError;
pub use authored::{ChangeKind, ServerChange, ServerChanges};
pub use batch::Batch;
pub use catch_up::Missing;
pub use changes::{Changes, Event};
pub use deleted::Incomplete;
pub use error::{CommitError, EditError};
pub use export::{Advance, Cut, Delta};
pub use history::{HistoryError, difference};
pub use import::{ImportError, Imported};
pub use indexes::{Cursor, Index, Page, Query};
pub use inventory::InventoryItem;
pub(crate) use live_table::{LiveTable, Owners};
pub(crate) use live_writer::LiveWriter;
pub use memo::{Memo, StoredMemo};
#[cfg(feature = "sim")]
pub(crate) use observed::Comparison;
#[cfg(feature = "net")]
pub(crate) use observed::Observed;
pub use precondition::Precondition;
pub use records::UnreadableRecord;
pub(crate) use records::encode_within;
pub use seen::{Absence, Seen, Sight};
pub use service::{Link, Outbox, ReplicaTask, Service};
pub use statistics::Statistics;
pub use token::{CausalityToken, MAX_DOCUMENTS, ParseTokenError};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};
#[cfg(feature = "net")]
pub(crate) use trail::{Patcher, Step};
pub use typed::Doc;
pub use undelete::UndeleteError;
pub use wait::Behind;
pub use watch::{Changed, Watch};
pub use writes::{Writes, Written};

#[cfg(feature = "sim")]
pub(crate) use self::core::{Core, EditFn, Effects, Input as CoreInput, Reply, Shown, Write};
#[cfg(not(feature = "sim"))]
use self::core::{EditFn, Reply, Shown};
use self::{core::Input, index::Entry, writes::PendingWrite};
use crate::{
    clock::Timestamp,
    id::{Author, ChangeHash, DocId, Id, Kind, ServerId},
    schema::{Edit, Entity, Scalar, Schema},
    sync::{Fingerprint, Updates},
};
#[cfg(feature = "sim")]
use crate::{record::Record, schema::View};

/// Inputs that can be queued for the replica before callers have to wait.
const INPUT_QUEUE_CAPACITY: usize = 1_024;

/// The longest wait that a caller gets. It keeps deadlines within the range of the clock.
pub(crate) const LONGEST_WAIT: std::time::Duration = std::time::Duration::from_secs(365 * 86_400);

/// The key whose removal creates a document without values. No declaration can name it.
const EMPTY: &str = "#empty";

/// The heads of a document after a write, or why the write failed.
type Outcome = Result<Vec<ChangeHash>, EditError>;

/// The result of an edit or a deletion that is durable on this server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed<E> {
    /// The document.
    pub id: Id<E>,
    /// The document's heads, including this edit; only [`ChangeHash::TOMBSTONE`] after a deletion.
    pub heads: Vec<ChangeHash>,
}

impl<E: Entity> Committed<E> {
    /// Returns a causality token for this edit.
    pub fn token(&self) -> CausalityToken {
        let mut token = CausalityToken::new();
        token.add(self.id.into(), &self.heads);
        token
    }
}

/// A handle to a replica. Clones share the same replica.
#[derive(Clone)]
pub struct Replica {
    me: ServerId,
    run: u64,
    schema: Arc<Schema>,
    /// When the replica was opened; its internal clock counts from here.
    began: Instant,
    shown: Arc<Shown>,
    values: Arc<shared::Values>,
    inputs: mpsc::Sender<service::Command>,
    /// Set if callers may commit on their own thread.
    runner: Weak<parking_lot::Mutex<service::Runner>>,
    /// Keeps a node or an observer running while the program has this handle.
    owner: Option<Arc<dyn Send + Sync>>,
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica").field("me", &self.me).finish_non_exhaustive()
    }
}

#[cfg(feature = "net")]
impl Replica {
    /// Returns a read-only handle to a simulated core or to an observer's items. Writes fail with
    /// [`CommitError::Stopped`].
    pub(crate) fn reader(me: ServerId, run: u64, schema: Schema, shown: Arc<Shown>) -> Self {
        let (inputs, _) = mpsc::channel(1);
        Self {
            me,
            run,
            schema: schema.into(),
            began: Instant::now(),
            shown,
            values: Arc::default(),
            inputs,
            runner: Weak::new(),
            owner: None,
        }
    }
}

#[cfg(feature = "sim")]
impl Replica {
    /// Returns everything that is held: documents with their heads, tombstones and records.
    pub(crate) fn held(&self) -> Held {
        self.shown.read(|index| {
            let documents = index.documents.iter();
            (
                documents.map(|(doc, entry)| (*doc, Arc::clone(&entry.heads))).collect(),
                index.tombstones.keys().copied().collect(),
                index.records.clone(),
            )
        })
    }

    /// Returns all records about a subject.
    pub(crate) fn records(&self, subject: DocId) -> Vec<Record> {
        let ends = [uuid::Uuid::nil(), uuid::Uuid::max()].map(|end| (subject, ServerId(end)));
        let [first, last] = ends;
        self.shown.read(|index| {
            index.records.range(first..=last).map(|(_, record)| record.clone()).collect()
        })
    }

    /// Like [`Replica::list`], with the earlier documents of natural keys.
    pub(crate) fn list_with_superseded<E: Entity>(&self) -> Vec<Doc<E>> {
        self.shown.read(|index| index.documents.range(ids::<E>()).filter_map(doc).collect())
    }

    /// Returns the views of all live documents.
    pub(crate) fn views(&self) -> BTreeMap<DocId, Arc<View>> {
        self.shown.read(|index| {
            index.documents.iter().map(|(doc, entry)| (*doc, entry.view.to_arc())).collect()
        })
    }
}

/// Documents with their heads, tombstones and records.
#[cfg(feature = "sim")]
pub(crate) type Held =
    (BTreeMap<DocId, Arc<[ChangeHash]>>, BTreeSet<DocId>, BTreeMap<(DocId, ServerId), Record>);

impl Replica {
    /// Returns the id of the server that this replica belongs to.
    pub fn me(&self) -> ServerId {
        self.me
    }

    /// Returns the number of this server's current run. It rises each time the store is opened.
    pub fn run(&self) -> u64 {
        self.run
    }

    /// Returns the fingerprint of everything held here. Replicas that hold the same have equal
    /// roots.
    pub fn root(&self) -> Fingerprint {
        self.shown.root()
    }

    /// Returns a live document, if this server holds it.
    pub fn get<E: Entity>(&self, id: Id<E>) -> Option<Doc<E>> {
        let entry = self.shown.read(|index| index.documents.get(&id.into()).cloned())?;
        Doc::new(id, entry)
    }

    /// Returns all live documents of a type, by id. Of those with one natural key, it returns only the latest:
    /// the others were deleted, even if their tombstones have not arrived.
    pub fn list<E: Entity>(&self) -> Vec<Doc<E>> {
        self.shown.read(|index| {
            let all = index.documents.range(ids::<E>());
            all.filter(|(doc, _)| !keys::is_superseded(index, **doc)).filter_map(doc).collect()
        })
    }

    /// Returns whether `E` is the type with which this replica has declared its kind.
    pub fn declares<E: Entity>(&self) -> bool {
        self.schema.declares::<E>()
    }

    /// Waits until the replica has stopped.
    pub(crate) async fn stopped(&self) {
        self.shown.stopped.cancelled().await;
    }

    /// Calls `visit` with the fields of every live document, including kinds unknown to the schema.
    ///
    /// Writers wait until it returns, so `visit` must be quick.
    #[cfg(feature = "model")]
    pub(crate) fn each_document(&self, mut visit: impl FnMut(DocId, &crate::schema::Fields)) {
        self.shown.read(|index| {
            index
                .documents
                .iter()
                .for_each(|(doc, entry)| visit(*doc, &entry.view.to_arc().fields));
        });
    }

    /// Creates a document with a new id.
    ///
    /// # Errors
    /// The same as for [`Replica::edit`].
    pub async fn create<E, F>(&self, author: Author, edit: F) -> Result<Committed<E>, EditError>
    where
        E: Entity + Default,
        F: FnOnce(&mut Edit<'_, E>) -> Result<(), EditError> + Send + 'static,
    {
        self.write(Id::from_uuid(uuid::Uuid::now_v7()), false, author, edit_fn(edit)).await
    }

    /// Edits a document, or creates it if it does not exist. For ids derived from a natural key.
    ///
    /// # Errors
    /// The same as for [`Replica::edit`].
    pub async fn put<E, F>(
        &self,
        id: Id<E>,
        author: Author,
        edit: F,
    ) -> Result<Committed<E>, EditError>
    where
        E: Entity + Default,
        F: FnOnce(&mut Edit<'_, E>) -> Result<(), EditError> + Send + 'static,
    {
        self.write(id, false, author, edit_fn(edit)).await
    }

    /// Edits an existing document. Returns once the edit is durable on this server.
    ///
    /// # Errors
    /// Fails if the document does not exist or was deleted, if its type is not declared, if the
    /// closure returns an error or panics, or if the edit cannot be applied or committed.
    /// The document is then unchanged.
    pub async fn edit<E, F>(
        &self,
        id: Id<E>,
        author: Author,
        edit: F,
    ) -> Result<Committed<E>, EditError>
    where
        E: Entity + Default,
        F: FnOnce(&mut Edit<'_, E>) -> Result<(), EditError> + Send + 'static,
    {
        self.write(id, true, author, edit_fn(edit)).await
    }

    /// Not generic over the closure, so that each type has one copy, and not each caller.
    async fn write<E: Entity>(
        &self,
        id: Id<E>,
        must_exist: bool,
        author: Author,
        edit: EditFn,
    ) -> Result<Committed<E>, EditError> {
        self.check_declared::<E>()?;
        let heads = self.ask_edit(id.into(), must_exist, author, creating(edit)).await?;
        Ok(Committed { id, heads })
    }

    /// Fails unless the schema declares the kind of `E`.
    pub(crate) fn check_declared<E: Entity>(&self) -> Result<(), EditError> {
        self.check_kind(E::KIND)
    }

    fn check_kind(&self, kind: Kind) -> Result<(), EditError> {
        // A handwritten `Entity` can have an invalid kind, which every peer would reject.
        let is_usable = self.schema.knows(kind) && Kind::is_valid(kind.as_str());
        if is_usable { Ok(()) } else { Err(EditError::Undeclared(kind)) }
    }

    /// Returns whether edits fail with [`EditError::Removed`].
    pub(crate) fn is_removed(&self) -> bool {
        self.shown.removed.load(Relaxed)
    }

    /// Makes all later edits fail with [`EditError::Removed`].
    #[cfg(feature = "net")]
    pub(crate) fn set_removed(&self) {
        self.shown.removed.store(true, Relaxed);
    }

    /// Returns the types that this replica can read.
    #[cfg(feature = "net")]
    pub(crate) fn schema(&self) -> &Schema {
        &self.schema
    }

    /// Deletes a document permanently. Returns once the tombstone is durable on this server.
    ///
    /// Succeeds if the document was already deleted.
    ///
    /// # Errors
    /// Fails if the document does not exist or the tombstone cannot be committed.
    pub async fn delete<E: Entity>(
        &self,
        id: Id<E>,
        author: Author,
    ) -> Result<Committed<E>, EditError> {
        let delete =
            |reply| Input::Delete { doc: id.into(), author, time: Timestamp::now(), reply };
        self.ask(delete).await?;
        Ok(Committed { id, heads: vec![ChangeHash::TOMBSTONE] })
    }

    /// Waits until all writes that were queued before this call have been committed, or have failed.
    /// That includes those whose futures were dropped.
    pub async fn flush(&self) {
        self.ask(|reply| Input::Import { updates: Updates::default(), reply }).await.ok();
    }

    /// Subscribes to changes of documents, records and presence of these kinds, or of all kinds if
    /// `kinds` is empty.
    ///
    /// The watch only says *which* subjects changed. [`Replica::watch_all`] returns typed
    /// documents.
    pub fn watch(&self, kinds: &[Kind]) -> Watch {
        self.shown.watch(kinds)
    }

    /// Like [`Replica::watch`], for the changes that `wanted` selects. It runs during each commit, so it
    /// must be quick, and must not use the replica. If it panics, the watch reports the change.
    pub fn watch_where(&self, wanted: impl Fn(Changed) -> bool + Send + Sync + 'static) -> Watch {
        self.shown.watches.watch_where(move |changed| {
            catch_unwind(AssertUnwindSafe(|| wanted(changed))).unwrap_or(true)
        })
    }

    /// Applies an edit to a document, and returns its new heads.
    async fn ask_edit(
        &self,
        doc: DocId,
        must_exist: bool,
        author: Author,
        edit: EditFn,
    ) -> Outcome {
        let time = Timestamp::now();
        self.ask(|reply| Input::Edit { doc, must_exist, author, time, edit, reply }).await
    }

    /// Hands a write to the core, and waits for its outcome.
    pub(crate) fn ask(
        &self,
        input: impl FnOnce(Reply) -> Input,
    ) -> impl Future<Output = Outcome> + Send {
        let (reply, response) = oneshot::channel();
        self.outcome(input(Box::new(move |outcome| drop(reply.send(outcome)))), response)
    }

    async fn outcome(&self, input: Input, response: oneshot::Receiver<Outcome>) -> Outcome {
        let write = PendingWrite::of(&input);
        self.submit(input).await?;
        let heads = response.await.map_err(|_| CommitError::Stopped)??;
        if let Some(write) = write {
            write.committed(&heads);
        }
        Ok(heads)
    }

    /// Hands a write to the core.
    async fn submit(&self, input: Input) -> Result<(), EditError> {
        if self.is_mirror() {
            return Err(CommitError::Mirror.into());
        }
        let edits =
            matches!(input, Input::Edit { .. } | Input::Delete { .. } | Input::Batch { .. });
        if edits && self.is_removed() {
            return Err(EditError::Removed);
        }
        let input = match precondition::for_write(|doc| input.writes(doc)).filter(|_| edits) {
            Some(precondition) => Input::Provided(Box::new(input), precondition),
            None => input,
        };
        let input = match memo::for_write() {
            Some(memo) => Input::WithMemo(Box::new(input), memo),
            None => input,
        };
        match self.process_if_idle(input) {
            Some(input) => self.send(input).await,
            None => Ok(()),
        }
    }

    async fn send(&self, input: Input) -> Result<(), EditError> {
        let command = service::Command::Input(input);
        self.inputs.send(command).await.map_err(|_| CommitError::Stopped.into())
    }
}

/// Converts a typed edit to the form that the core accepts.
pub(crate) fn edit_fn<E, F>(edit: F) -> EditFn
where
    E: Entity + Default,
    F: FnOnce(&mut Edit<'_, E>) -> Result<(), EditError> + Send + 'static,
{
    Box::new(move |entry: Option<&Entry>| {
        let current = entry.map_or_else(|| Some(Arc::default()), Entry::cached::<E>);
        let current = current.map_or_else(OnceLock::new, OnceLock::from);
        let mut puts = Edit::new(&current, entry.map(|entry| &*entry.view));
        edit(&mut puts)?;
        Ok(puts.into_puts())
    })
}

/// Makes an edit create its document, even if it sets no value.
pub(crate) fn creating(edit: EditFn) -> EditFn {
    Box::new(move |entry: Option<&Entry>| {
        let mut puts = edit(entry)?;
        let is_empty = puts.forced.is_empty()
            && puts.intents.is_empty()
            && puts.values.values().all(|one| *one == Scalar::Null);
        if entry.is_none() && is_empty {
            puts.values.insert(EMPTY.to_owned(), Scalar::Null);
            puts.forced.insert(EMPTY.to_owned());
        }
        Ok(puts)
    })
}

/// Returns the range of the ids of all documents of a type.
fn ids<E: Entity>() -> RangeInclusive<DocId> {
    let id = |uuid| DocId { kind: E::KIND, uuid };
    id(uuid::Uuid::nil())..=id(uuid::Uuid::max())
}

fn doc<E: Entity>((doc, entry): (&DocId, &Entry)) -> Option<Doc<E>> {
    Doc::new(Id::from_uuid(doc.uuid), entry.clone())
}
