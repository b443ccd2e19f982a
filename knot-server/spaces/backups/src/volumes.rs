//! Backups of the files of spaces, in restic's repository format. Only this module uses rustic.
//!
//! Each server writes and prunes a repository of its own, and reads those of all servers. A snapshot
//! has all trees of one space. The [`catalogue`] lists snapshots without a request to the store.
//! The name of a repository says whether it lies in the backup store or on a [keeper](crate::keepers).
//! In the store, the name is `SERVER-NUMBER-KEY`. `NUMBER` is the server's restore number, so a restored server
//! begins a new repository.

pub mod audience;
mod backend;
mod batch;
pub mod catalogue;
pub mod damage;
mod error;
mod feed;
pub mod gaps;
mod gate;
mod inherited;
mod layers;
pub mod lineage;
pub mod loose;
pub mod newer_work;
mod node;
mod on_keepers;
mod outbox;
mod packing;
mod pipe;
mod pruning;
mod read;
mod records;
mod repository;
pub mod retention;
mod sizes;
mod soundness;
#[cfg(test)]
mod tests;
mod upkeep;
mod verify;
mod versions;
mod view;
mod write;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use knot_core::{
    id::Id,
    model::{SnapshotRef, User},
    net::identity::Identity,
    secrets::Keyring,
};
use knot_records::Snapshot;
use tokio::{
    sync::{Mutex, watch},
    time::sleep,
};
use uuid::Uuid;

use self::{
    damage::Damage,
    gate::{Closed, Gate, Pass},
    pruning::Pruning,
    repository::Repository,
};
pub use self::{
    error::Error,
    feed::Source,
    layers::{Layers, Losses},
    packing::Today,
    read::Reader,
    soundness::Stock,
    verify::{Verified, check_stock, verify},
    write::{Base, Draft},
};
use crate::{
    bucket::{self, Uploads},
    cuts::{self, Signer, void},
    keepers::{self, Access, Name, keeper_of, removal_of},
    settings::{self, Destination},
};

/// How long a step of pruning waits for running backups. New backups wait only for that.
const PRUNE_WAIT: Duration = Duration::from_secs(15);
/// How often the first step does that, and how long backups can begin in between.
const PRUNE_ATTEMPTS: usize = 10;
const PRUNE_PAUSE: Duration = Duration::from_secs(45);
/// The number of index files above which a repository should be pruned early.
const MAX_INDEXES: usize = 500;

/// One server's access to the volume repositories of its cluster. Clones share it.
#[derive(Clone)]
pub struct Repositories {
    keyring: Keyring,
    cluster: Uuid,
    writer: String,
    cache: PathBuf,
    /// The key that checks the lists of void objects.
    signer: Option<String>,
    is_patient: bool,
    setback: Option<watch::Sender<Option<String>>>,
    /// Held while the server's repository is created.
    creating: Arc<Mutex<()>>,
    keepers: Option<Access>,
    locks: Arc<soundness::AllLocks>,
    /// The user whose share of the link new objects take.
    user: Option<Id<User>>,
    uploads: Arc<Uploads>,
}

/// The right to add snapshots to this server's repository. Keep it until they are committed.
pub struct Writer {
    repository: Repository,
    is_quarantined: bool,
    _pass: Pass,
}

impl Writer {
    async fn new(repository: &Repository, gate: &Gate) -> Result<Self, Error> {
        let (_pass, view) = gate.enter().await;
        Ok(Self { repository: repository.with_view(view)?, is_quarantined: false, _pass })
    }

    /// Returns the name of the repository.
    pub fn repository(&self) -> &str {
        &self.repository.name
    }
}

impl Repositories {
    /// Creates the access. `writer` begins the names of this server's repositories, and no other
    /// process may use it. The directory `cache` gets encrypted copies of indexes and listings.
    pub fn new(keyring: Keyring, cluster: Uuid, writer: String, cache: PathBuf) -> Self {
        let (signer, is_patient, creating, keepers, locks) = Default::default();
        Self {
            keyring,
            cluster,
            writer,
            cache,
            signer,
            is_patient,
            setback: None,
            creating,
            keepers,
            locks,
            user: None,
            uploads: Arc::default(),
        }
    }

    /// Makes readers ignore the objects that restores in this identity's cluster have voided.
    #[must_use]
    pub fn without_voided(self, identity: &Identity) -> Self {
        Self { signer: Signer::of(identity).ok().map(|signer| signer.public()), ..self }
    }

    /// Returns an access whose requests are [patient](bucket::Bucket::patient).
    #[must_use]
    pub fn patient(&self) -> Self {
        Self { is_patient: true, ..self.clone() }
    }

    /// Makes a [patient](Self::patient) access send the cause while it retries a request, and `None` afterwards.
    #[must_use]
    pub fn reporting_to(self, setback: watch::Sender<Option<String>>) -> Self {
        Self { setback: Some(setback), ..self }
    }

    /// Returns an access whose backups share one user's part of the link.
    #[must_use]
    pub fn on_behalf_of(&self, user: Id<User>) -> Self {
        Self { user: Some(user), ..self.clone() }
    }

    /// Opens a snapshot of any server. A keeper prevents pruning for as long as the reader lives.
    ///
    /// # Errors
    /// Backups are not set up, the store fails, or the snapshot is missing or damaged.
    pub async fn open(&self, snapshot: &SnapshotRef) -> Result<Reader, Error> {
        if keeper_of(snapshot).is_some() {
            let repository =
                self.kept(self.reading(&snapshot.repository).await.map_err(of_keeper)?)?;
            return self.open_in(&repository, snapshot).await;
        }
        let mut destination = self.destination()?;
        if let Some(signer) = self.signer.clone() {
            // One index file of an intruder would make the whole repository unreadable.
            let (bucket, voided) = (destination.bucket, Vec::new());
            let source = void::hide(cuts::Source { bucket, signer, key: None, voided }).await;
            destination.bucket =
                source.map_err(|error| Error::Repository(error.to_string()))?.bucket;
        }
        let cache = Some(self.cache.clone());
        let repository = Repository::new(&destination, &snapshot.repository, cache)?;
        self.open_in(&repository, snapshot).await
    }

    async fn open_in(
        &self,
        repository: &Repository,
        snapshot: &SnapshotRef,
    ) -> Result<Reader, Error> {
        let replica = self.keyring.replica();
        // The cache may have a snapshot that the repository has lost.
        if repository.has(&snapshot.id).await? {
            return Reader::open(repository, &snapshot.id, Some(replica)).await;
        }
        if !catalogue::all(replica).iter().any(|one| one.reference == *snapshot && !one.damaged) {
            return Err(bucket::Error::Missing(snapshot.to_string()).into());
        }
        let damage = Damage { repository: snapshot.repository.clone(), pack: None };
        damage::report(replica, &damage).await;
        Err(Error::Damaged(damage.into(), "it has disappeared".to_owned()))
    }

    /// Like [`Self::open`]. If the snapshot is in the repository of a `newer` one, the two share its index.
    ///
    /// # Errors
    /// As for [`Self::open`].
    pub async fn open_after(
        &self,
        newer: &Reader,
        snapshot: &SnapshotRef,
    ) -> Result<Reader, Error> {
        match newer.repository.name == snapshot.repository {
            true => newer.open_earlier(&snapshot.id).await,
            false => self.open(snapshot).await,
        }
    }

    /// Opens a snapshot with the [sources](gaps::sources) of its missing files.
    ///
    /// # Errors
    /// As for [`Self::open`], for any of them.
    pub async fn open_with(
        &self,
        snapshot: &Snapshot,
        sources: &[&Snapshot],
    ) -> Result<Layers, Error> {
        let mut layers = Layers::new(self.open(&snapshot.reference).await?, snapshot);
        for source in sources {
            let reader = match layers.in_repository(&source.reference.repository) {
                Some(newer) => newer.open_earlier(&source.reference.id).await?,
                None => self.open(&source.reference).await?,
            };
            layers.add(reader, source);
        }
        Ok(layers)
    }

    /// Runs [`verify()`] on a snapshot in the store or on a keeper, without this server's cache, and reports damage.
    ///
    /// # Errors
    /// The snapshot cannot be reached or is damaged, or the files cannot be written.
    pub async fn verify(
        &self,
        snapshot: &SnapshotRef,
        scratch: &Path,
        keeps_files: bool,
    ) -> Result<Verified, Error> {
        let destination = match keeper_of(snapshot) {
            Some(_) => {
                self.destination_at(self.reading(&snapshot.repository).await.map_err(of_keeper)?)?
            }
            None => self.destination()?,
        };
        let verified = verify(&destination, snapshot, scratch, keeps_files).await;
        if let Err(Error::Damaged(damage, _)) = &verified {
            damage::report(self.keyring.replica(), damage).await;
        }
        verified
    }

    /// Returns whether the store or the keeper still has a snapshot.
    ///
    /// # Errors
    /// Backups are not set up, or the store fails.
    pub async fn has(&self, snapshot: &SnapshotRef) -> Result<bool, Error> {
        if self.has_lost_keeper(snapshot) {
            return Ok(false);
        }
        self.repository(&snapshot.repository)?.has(&snapshot.id).await
    }

    /// Returns a writer for this server's repository, which it creates if necessary.
    ///
    /// # Errors
    /// Backups are not set up, or the store fails.
    pub async fn writer(&self) -> Result<Writer, Error> {
        let repository = self.current()?;
        let creating = self.creating.lock().await;
        repository.create().await?;
        drop(creating);
        Box::pin(self.mend_known(&repository)).await.map_err(|error| match error {
            keepers::Error::Busy => {
                Error::Repository("its repair waits for a running backup".to_owned())
            }
            error => Error::Repository(format!(
                "it is damaged, and mending it failed: {error}; if the store allows no deletions, \
                 begin a new one with `knot-server backup rotate-keys`"
            )),
        })?;
        self.enter(&repository).await
    }

    async fn enter(&self, repository: &Repository) -> Result<Writer, Error> {
        let writer = Writer::new(repository, &self.gate_of(&repository.name)).await?;
        Ok(Writer { is_quarantined: self.is_quarantined(&repository.name), ..writer })
    }

    /// Deletes a snapshot. Its data remains until the repository's writer prunes it.
    ///
    /// # Errors
    /// The store fails, or does not allow it.
    pub async fn forget(&self, snapshot: &SnapshotRef) -> Result<(), Error> {
        if self.has_lost_keeper(snapshot) {
            return Ok(());
        }
        self.repository(&snapshot.repository)?.forget(&snapshot.id).await
    }

    /// Returns whether pruning would make backups faster. Each backup adds an index file and reads
    /// all others, and pruning merges them.
    ///
    /// # Errors
    /// Backups are not set up, or the store fails.
    pub async fn is_fragmented(&self) -> Result<bool, Error> {
        Ok(self.current()?.count_indexes().await? > MAX_INDEXES)
    }

    /// Marks unused data in this server's repositories, and deletes what was marked 23 hours ago. Backups continue.
    ///
    /// # Errors
    /// The store fails, or [`Error::Busy`].
    pub async fn prune(&self) -> Result<(), Error> {
        self.clear_cache().await;
        for name in self.own_names()?.iter().rev() {
            let (repository, gate) = (self.repository(name)?, self.gate_of(name));
            if !self.is_quarantined(name) && repository.exists().await? {
                let closed = Some(close_patiently(&gate).await?);
                let pruning =
                    Pruning { repository: &repository, gate: &gate, wait: PRUNE_WAIT, closed };
                pruning.in_store().await?;
            }
        }
        Ok(())
    }

    /// Empties the cache. Nothing else removes what it holds of other servers' repositories.
    pub async fn clear_cache(&self) {
        // The directory itself stays, because a backup fails if it disappears at the wrong moment.
        let Ok(mut entries) = tokio::fs::read_dir(&self.cache).await else { return };
        while let Ok(Some(entry)) = entries.next_entry().await {
            tokio::fs::remove_dir_all(entry.path()).await.ok();
        }
    }

    fn has_lost_keeper(&self, snapshot: &SnapshotRef) -> bool {
        keeper_of(snapshot).and_then(|keeper| removal_of(self.keyring.replica(), keeper)).is_some()
    }

    /// Returns the names that this server's repositories can have. The last one gets new backups.
    fn own_names(&self) -> Result<Vec<String>, Error> {
        let keys = settings::current(&self.keyring)?.volume_keys;
        Ok(keys.keys().map(|key| format!("{}-{key}", self.writer)).collect())
    }

    fn current(&self) -> Result<Repository, Error> {
        self.repository(&self.own_names()?.pop().ok_or(settings::Error::Off)?)
    }

    fn repository(&self, name: &str) -> Result<Repository, Error> {
        if Name::parse(name).is_some() {
            return self.kept(self.client(name).map_err(of_keeper)?);
        }
        Repository::new(&self.destination()?, name, Some(self.cache.clone()))
    }

    fn destination(&self) -> Result<Destination, Error> {
        let mut destination = Destination::read(&self.keyring, self.cluster)?;
        let queues = self.user.map(|user| self.uploads.of(user, &self.writer));
        destination.bucket = destination.bucket.queued_in(queues);
        if self.is_patient {
            destination.bucket = destination.bucket.patient().reporting_to(self.setback.clone());
        }
        Ok(destination)
    }
}

/// Waits briefly several times, so that small backups do not queue behind a large one.
async fn close_patiently(gate: &Gate) -> Result<Closed, Error> {
    for _ in 0..PRUNE_ATTEMPTS {
        if let Ok(closed) = gate.close(PRUNE_WAIT).await {
            return Ok(closed);
        }
        sleep(PRUNE_PAUSE).await;
    }
    Err(Error::Busy)
}

fn of_keeper(error: keepers::Error) -> Error {
    Error::Repository(error.to_string())
}
