//! The store on a MySQL or Redis database.

use std::path::Path;

use bytes::Bytes;
use knot_core::{
    doc::Stored,
    id::{DocId, ServerId},
    record::Tombstone,
    store::{Contents, Error, Store, Transaction},
};

use crate::{
    database::Database,
    failure::Failure,
    rows::{self, Key, Part},
    session::Session,
    url::StoreUrl,
    worker::{Worker, WorkerHandle},
};

/// A store in a MySQL or Redis database.
///
/// All calls block. The network traffic runs on a thread of the store, so the caller may be inside
/// an asynchronous runtime.
#[derive(Debug)]
pub struct RemoteStore {
    url: StoreUrl,
    worker: WorkerHandle,
    may_be_stale: bool,
}

impl RemoteStore {
    /// Connects to a database, and takes it over from any other process of the same server. The
    /// store keeps a small file in `dir`, the data directory.
    ///
    /// # Errors
    /// The database is unreachable, belongs to another server, or has a later format.
    pub fn connect(url: &StoreUrl, server: ServerId, dir: &Path) -> Result<Self, Error> {
        let failed = |failure: Failure| failure.into_error("connecting", url);
        let mut worker = WorkerHandle::start(url.clone(), server, dir).map_err(failed)?;
        let may_be_stale = worker.call(Worker::take_over).map_err(failed)?;
        Ok(Self { url: url.clone(), worker, may_be_stale })
    }

    /// Returns whether the database may lack commits that an earlier run acknowledged.
    ///
    /// The first [`Store::open`] or [`Store::commit`] accepts the database as it is. A caller that
    /// needs the answer after a restart must store it before then.
    pub fn may_be_stale(&self) -> bool {
        self.may_be_stale
    }

    fn call<T: Send + 'static>(
        &mut self,
        what: &'static str,
        job: impl FnOnce(&mut Worker) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Error> {
        self.worker.call(job).map_err(|failure| failure.into_error(what, &self.url))
    }

    fn read<T: Send + 'static>(
        &mut self,
        what: &'static str,
        read: impl Fn(&mut dyn Session) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Error> {
        self.call(what, move |worker| worker.retry(|database| database.read(&read)))
    }
}

impl Store for RemoteStore {
    fn open(&mut self) -> Result<Contents, Error> {
        let run = self.call("raising the run number", |worker| {
            let run = worker.retry(last_run)?.saturating_add(1);
            worker.commit(|_| rows::write::run(run))?;
            Ok(run)
        })?;
        let rows = self.read("reading the contents", |session| session.start())?;
        Ok(rows::read::contents(rows, run))
    }

    fn load(&mut self, doc: DocId, all_layers: bool) -> Result<Stored, Error> {
        self.read("reading changes", move |session| {
            let key = Part::Base.of(doc);
            let base = if all_layers { None } else { session.row(&key)? };
            let base: Option<(u32, Bytes)> = base.and_then(|row| row.decode());
            let first = base.as_ref().map(|(first, _)| Part::Chunk(*first).to_string());
            Ok(rows::read::stored(session.history(&key.doc, &first.unwrap_or_default())?, base))
        })
    }

    fn load_base(&mut self, doc: DocId) -> Result<Option<Bytes>, Error> {
        let key = Part::Base.of(doc);
        let row = self.read("reading changes", move |session| session.row(&key))?;
        Ok(row.and_then(|row| row.decode::<(u32, Bytes)>()).map(|(_, bytes)| bytes))
    }

    fn has_changes_from(&mut self, doc: DocId, number: u32) -> Result<bool, Error> {
        // Changes sort last.
        let key = Part::Change(number).of(doc);
        let rows =
            self.read("reading changes", move |session| session.history(&key.doc, &key.part))?;
        Ok(!rows.is_empty())
    }

    fn has_tombstone(&mut self, doc: DocId) -> Result<bool, Error> {
        let key = Part::Tombstone.of(doc);
        let row = self.read("reading a tombstone", move |session| session.row(&key))?;
        Ok(row.is_some_and(|row| row.decode::<(u64, Tombstone)>().is_some()))
    }

    fn commit(&mut self, transaction: &Transaction) -> Result<(), Error> {
        let transaction = transaction.clone();
        self.call("committing", move |worker| {
            worker.commit(|number| rows::write::transaction(&transaction, number))
        })
    }

    fn maintain(&mut self) -> Result<(), Error> {
        Ok(())
    }

    fn check(&mut self) -> Result<(), Error> {
        self.call("checking that commits succeed", Worker::check)
    }
}

fn last_run(database: &mut Database) -> Result<u64, Failure> {
    let row = database.read(|session| session.row(&Key::run()))?;
    // Each run begins with a commit, so the number of commits can replace a damaged row.
    Ok(row.and_then(|row| row.decode()).unwrap_or(database.head().number))
}
