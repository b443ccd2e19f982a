//! The thread that talks to the database.
//!
//! The thread retries an operation for a few seconds, which hides most failovers. If that fails, an
//! outage begins: callers get the last failure at once, while the thread keeps reconnecting.

use std::{
    path::Path,
    sync::{
        Arc,
        mpsc::{self, Receiver, RecvTimeoutError, SyncSender},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use knot_core::{id::ServerId, wire, with_causes};
use parking_lot::Mutex;

use crate::{database::Database, failure::Failure, note::NoteFile, rows::Write, url::StoreUrl};

/// How long to retry an operation while its caller waits.
const RETRY_PERIOD: Duration = Duration::from_secs(5);
/// The pause between attempts while a caller waits.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The pause between attempts during an outage.
const RECONNECT_PAUSE: Duration = Duration::from_millis(250);

type Job = Box<dyn FnOnce(&mut Worker) + Send>;
/// The last failure of the current outage, if there is one.
type Outage = Arc<Mutex<Option<Failure>>>;

/// The owner of the thread. Dropping it stops the thread, and waits for the current attempt.
#[derive(Debug)]
pub(crate) struct WorkerHandle {
    running: Option<(SyncSender<Job>, JoinHandle<()>)>,
    outage: Outage,
}

impl WorkerHandle {
    pub(crate) fn start(url: StoreUrl, server: ServerId, dir: &Path) -> Result<Self, Failure> {
        let (jobs, queue) = mpsc::sync_channel(1);
        let (note, outage) = (NoteFile::new(dir, &url), Outage::default());
        let run = {
            let outage = Arc::clone(&outage);
            move || Worker { database: Database::new(url, server), note, outage }.run(&queue)
        };
        let thread = thread::Builder::new().name("knot-store".to_owned()).spawn(run);
        let thread =
            thread.map_err(|error| Failure::Refused(format!("cannot start a thread: {error}")))?;
        Ok(Self { running: Some((jobs, thread)), outage })
    }

    /// Runs a job on the thread and waits for it. During an outage, fails at once.
    pub(crate) fn call<T: Send + 'static>(
        &mut self,
        job: impl FnOnce(&mut Worker) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        if let Some(failure) = self.outage.lock().clone() {
            return Err(failure);
        }
        let ended = || Failure::Refused("the store's thread has ended; restart the server".into());
        let (jobs, _) = self.running.as_ref().ok_or_else(ended)?;
        let (reply, result) = mpsc::sync_channel(1);
        jobs.send(Box::new(move |worker| drop(reply.send(job(worker))))).map_err(|_| ended())?;
        result.recv().map_err(|_| ended())?
    }
}

impl Drop for WorkerHandle {
    fn drop(&mut self) {
        if let Some((jobs, thread)) = self.running.take() {
            drop(jobs);
            thread.join().ok();
        }
    }
}

/// The state of the thread.
pub(crate) struct Worker {
    database: Database,
    note: NoteFile,
    outage: Outage,
}

impl Worker {
    fn run(mut self, jobs: &Receiver<Job>) {
        loop {
            match jobs.recv_timeout(RECONNECT_PAUSE) {
                Ok(job) => job(&mut self),
                Err(RecvTimeoutError::Timeout) => self.reconnect(),
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        // The process that took over may use the same directory, and then owns the note.
        if !matches!(*self.outage.lock(), Some(Failure::Taken)) {
            self.note.update(&self.database, true);
        }
    }

    /// Tries once to end the current outage.
    fn reconnect(&mut self) {
        if self.outage.lock().as_ref().is_none_or(Failure::is_permanent) {
            return;
        }
        let failure = self.database.check().err();
        if failure.is_none() {
            tracing::info!(url = %self.database.url(), "the database is available again");
        }
        *self.outage.lock() = failure;
    }

    /// Takes over the database, and returns whether it may be stale.
    pub(crate) fn take_over(&mut self) -> Result<bool, Failure> {
        // Hosts that time out must not keep the server from starting on the last one.
        self.retry_at_least(self.database.url().hosts.len(), Database::check)?;
        Ok(self.note.may_be_stale(&self.database))
    }

    pub(crate) fn check(&mut self) -> Result<(), Failure> {
        self.retry(Database::check)?;
        self.note.update(&self.database, false);
        Ok(())
    }

    /// Commits the writes that `encode` returns for the commit's number.
    pub(crate) fn commit(
        &mut self,
        encode: impl FnOnce(u64) -> Result<Vec<Write>, wire::Error>,
    ) -> Result<(), Failure> {
        self.note.begin(&self.database).map_err(Failure::Refused)?;
        let stamp = self.database.next_stamp();
        let writes =
            encode(stamp.number).map_err(|error| Failure::Unstorable(with_causes(&error)))?;
        self.retry(|database| database.commit(stamp, &writes))
    }

    /// Repeats an operation until it succeeds or an outage begins.
    pub(crate) fn retry<T>(
        &mut self,
        operation: impl Fn(&mut Database) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.retry_at_least(1, operation)
    }

    /// Like [`Self::retry`]. The first `retries` happen without a pause, and even past the deadline.
    fn retry_at_least<T>(
        &mut self,
        mut retries: usize,
        operation: impl Fn(&mut Database) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let deadline = Instant::now() + RETRY_PERIOD;
        loop {
            match operation(&mut self.database) {
                Err(Failure::Transient(_)) if retries > 0 => retries -= 1,
                Err(Failure::Transient(_)) if Instant::now() < deadline => {
                    thread::park_timeout(RETRY_PAUSE);
                }
                result @ (Ok(_) | Err(Failure::Unstorable(_))) => return result,
                Err(failure) => return Err(self.outage.lock().insert(failure).clone()),
            }
        }
    }
}
