//! Writes, checks and prunes this server's repositories on keepers.
//!
//! A backup trusts the index of its repository. So the server compares the index with the packs once in each
//! [epoch](State::epoch), and the keeper refuses a backup that began in an earlier one.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use knot_core::{
    id::ServerId,
    model::{KeeperSettings, RestoreNumber, SnapshotRef},
};
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    time::timeout,
};

use super::{
    Repositories, Writer, error,
    gate::Gate,
    pruning::Pruning,
    repository::Repository,
    upkeep::{self, Packs},
};
use crate::{
    keepers::{
        self, Access, Allowance, Client, Error, Fault, Keeper, Name, Operation, State, Transport,
        Urgency,
    },
    settings::Destination,
};

/// How long mending and each step of pruning wait for running backups. New backups wait behind them.
const WAIT_FOR_BACKUPS: Duration = Duration::from_secs(5);
/// How long other work waits for mending.
const WAIT_FOR_UPKEEP: Duration = Duration::from_secs(5 * 60);
/// The number of index files above which a repository should be pruned early.
const MAX_INDEXES: usize = 100;

/// The epoch in which a repository was last found sound. Its holder may create, mend or delete the repository.
type Checked = OwnedMutexGuard<Option<u64>>;

/// The locks of each repository, so that a hanging keeper delays no other.
pub(super) type AllLocks = parking_lot::Mutex<HashMap<String, Locks>>;

#[derive(Clone, Default)]
pub(super) struct Locks {
    /// Taken before the gate.
    checked: Arc<Mutex<Option<u64>>>,
    gate: Gate,
    /// Whether an interrupted backup may have left packs that no index names.
    has_leftovers: Arc<AtomicBool>,
}

impl Writer {
    /// Returns the room of the backup, if it goes to a keeper.
    pub fn allowance(&self) -> Option<Allowance> {
        self.repository.allowance().get().cloned()
    }
}

impl From<error::Error> for Error {
    fn from(error: error::Error) -> Self {
        match error {
            error::Error::Busy => Self::Busy,
            error => Self::Other(error.to_string()),
        }
    }
}

impl Repositories {
    /// Adds the access to keepers. `own` is this server's keeper, and `restore` the number of its restore.
    #[must_use]
    pub fn with_keepers(
        self,
        own: Keeper,
        restore: RestoreNumber,
        transport: Arc<dyn Transport>,
    ) -> Self {
        Self { keepers: Some(Access { own, restore, transport }), ..self }
    }

    /// Returns this server's keeper.
    pub fn keeper(&self) -> Option<&Keeper> {
        self.keepers.as_ref().map(|access| &access.own)
    }

    /// Returns the names that this server's repositories on a keeper can have. The last one gets new backups.
    pub fn names_at(&self, keeper: ServerId) -> Vec<String> {
        let settings = self.keyring.replica().get(KeeperSettings::id());
        let (Some(access), Some(settings)) = (&self.keepers, settings) else { return Vec::new() };
        let keys = settings.keys.keys();
        keys.map(|key| keepers::repository_name(access.own.id(), access.restore, keeper, key))
            .collect()
    }

    /// Returns a writer for this server's repository on a keeper, which it creates or mends if necessary.
    ///
    /// # Errors
    /// The keeper is too full for a new repository, cannot be reached, or fails.
    pub async fn writer_at(&self, keeper: ServerId) -> Result<Writer, Error> {
        let client = self.client(&self.names_at(keeper).pop().ok_or(Error::Off)?)?;
        // Before the lock, so that backups do not wait for a hanging keeper one after another.
        let state: State = client.ask(Operation::Check).await?;
        if state.is_full && !state.exists {
            return Err(client.error(Fault::Full));
        }
        let checked = self.lock(&client).await?;
        self.kept(client.clone())?.create().await?;
        let (_checked, state) = self.make_sound(&client, checked).await?;
        let (client, locks) = (client.relying_on(state), self.locks_of(&client));
        if let Err(error) = self.adopt_leftovers(&client, &locks).await {
            tracing::debug!(%keeper, %error, "indexing the data of an interrupted backup failed");
        }
        let allowance = Allowance::new(state.room, state.excess, locks.has_leftovers);
        let repository = self.kept(client.within(allowance.clone()))?;
        let writer = Writer::new(&repository, &locks.gate).await?;
        writer.repository.allowance().get_or_init(|| allowance);
        Ok(writer)
    }

    /// Lets backups use the packs of an interrupted one. This waits for no running backup, because rustic indexes packs
    /// every five minutes anyway.
    async fn adopt_leftovers(&self, client: &Client, locks: &Locks) -> Result<(), Error> {
        let Some(_closed) = locks.gate.close_if_idle() else { return Ok(()) };
        if locks.has_leftovers.swap(false, Relaxed) {
            let repository = self.kept(client.clone().freeing())?;
            upkeep::index_all(&repository).await?;
        }
        Ok(())
    }

    /// Returns the ids of the snapshots that a keeper has in a repository. The repository's writer
    /// first mends any [reported damage](Self::report_damage).
    ///
    /// # Errors
    /// The keeper cannot be reached, or fails. It may still have the snapshots.
    pub async fn snapshots_in(&self, repository: &str) -> Result<BTreeSet<String>, Error> {
        let client = self.client(repository)?;
        if !client.ask::<State>(Operation::Check).await?.exists {
            return Ok(BTreeSet::new());
        }
        let own = Name::parse(repository).map(|name| self.names_at(name.keeper));
        if own.is_some_and(|own| own.contains(&client.repository)) {
            drop(self.make_sound(&client, self.lock(&client).await?).await?);
        }
        Ok(self.kept(client)?.snapshot_times().await?.into_keys().collect())
    }

    /// Reports that a snapshot on a keeper could not be read. Before its next backup, the writer checks
    /// the whole repository, and deletes the damaged objects and the snapshots that need them.
    ///
    /// # Errors
    /// The keeper cannot be reached, or fails.
    pub async fn report_damage(&self, snapshot: &SnapshotRef) -> Result<(), Error> {
        self.client(&snapshot.repository)?.ask(Operation::Suspect { is_suspect: true }).await
    }

    /// Like [`Self::is_fragmented`], for this server's repository on a keeper.
    ///
    /// # Errors
    /// The keeper cannot be reached, or fails.
    pub async fn is_fragmented_at(&self, keeper: ServerId) -> Result<bool, Error> {
        let Some(name) = self.names_at(keeper).pop() else { return Ok(false) };
        Ok(self.kept(self.client(&name)?)?.count_indexes().await? > MAX_INDEXES)
    }

    /// Prunes this server's repositories on a keeper, and deletes those without a snapshot. Backups continue.
    ///
    /// # Errors
    /// The keeper fails, or a backup or a restore is [in the way](Error::is_busy).
    pub async fn prune_at(&self, keeper: ServerId, urgency: Urgency) -> Result<(), Error> {
        let mut result = Ok(());
        for name in self.names_at(keeper) {
            result = result.and(self.prune_own(&self.client(&name)?, urgency).await);
        }
        result
    }

    async fn prune_own(&self, client: &Client, urgency: Urgency) -> Result<(), Error> {
        if !client.ask::<State>(Operation::Check).await?.exists {
            return Ok(());
        }
        let (checked, state) = self.make_sound(client, self.lock(client).await?).await?;
        drop(checked);
        self.prune_kept(client, state, urgency).await
    }

    /// Prunes a repository to which no other server writes.
    pub(super) async fn prune_kept(
        &self,
        client: &Client,
        state: State,
        urgency: Urgency,
    ) -> Result<(), Error> {
        if !state.exists {
            return Ok(());
        }
        let (client, gate) = (client.relying_on(state).freeing(), self.gate_of(&client.repository));
        let checked = self.lock(&client).await?;
        let closed = Some(gate.close(WAIT_FOR_BACKUPS).await?);
        if client.ask::<bool>(Operation::RemoveIfEmpty).await? {
            return Ok(());
        }
        drop(checked);
        let urgency = if state.is_full { Urgency::Full } else { urgency };
        let repository = self.kept(client)?;
        let pruning =
            Pruning { repository: &repository, gate: &gate, wait: WAIT_FOR_BACKUPS, closed };
        Ok(pruning.on_keeper(urgency).await?)
    }

    /// Ensures that the index names only data that the keeper has.
    async fn make_sound(
        &self,
        client: &Client,
        mut checked: Checked,
    ) -> Result<(Checked, State), Error> {
        let state: State = client.ask(Operation::Check).await?;
        if !state.exists || (!state.is_suspect && *checked == Some(state.epoch)) {
            return Ok((checked, state));
        }
        let client = client.relying_on(state).freeing();
        let repository = self.kept(client.clone())?;
        let Locks { gate, has_leftovers, .. } = self.locks_of(&client);
        // As a task, a long repair ends even if no caller waits that long.
        let task = tokio::spawn(async move {
            let packs = match state.is_suspect {
                true => Packs::Absent,
                false => upkeep::compare_packs(&repository).await?,
            };
            has_leftovers.fetch_or(packs == Packs::Unindexed, Relaxed);
            if packs == Packs::Absent {
                let _closed = gate.close(WAIT_FOR_BACKUPS).await?;
                mend(&client, &repository).await?;
            }
            *checked = Some(state.epoch);
            Ok::<_, Error>((checked, state))
        });
        task.await.map_err(|error| Error::Other(error.to_string()))?
    }

    async fn lock(&self, client: &Client) -> Result<Checked, Error> {
        let checked = self.locks_of(client).checked.lock_owned();
        timeout(WAIT_FOR_UPKEEP, checked).await.map_err(|_| Error::Busy)
    }

    fn locks_of(&self, client: &Client) -> Locks {
        self.locks.lock().entry(client.repository.clone()).or_default().clone()
    }

    /// Returns the gate of a repository in the store or on a keeper.
    pub(super) fn gate_of(&self, repository: &str) -> Gate {
        self.locks.lock().entry(repository.to_owned()).or_default().gate.clone()
    }

    pub(super) fn client(&self, repository: &str) -> Result<Client, Error> {
        let invalid = || Error::Other(format!("the repository {repository} is not on a keeper"));
        let name = Name::parse(repository).ok_or_else(invalid)?;
        Ok(Client::new(self.keepers.clone().ok_or(Error::Off)?, self.keyring.replica(), &name))
    }

    /// Returns a client whose repository no server can prune while it lives.
    pub(super) async fn reading(&self, repository: &str) -> Result<Client, Error> {
        self.client(repository)?.holding().await
    }

    pub(super) fn kept(&self, client: Client) -> Result<Repository, error::Error> {
        let name = client.repository.clone();
        Repository::new(&self.destination_at(client)?, &name, Some(self.cache.clone()))
    }

    pub(super) fn destination_at(&self, client: Client) -> Result<Destination, error::Error> {
        let queues = self.user.map(|user| self.uploads.of(user, &client.repository));
        let mut destination = keepers::destination(&self.keyring, client)?;
        destination.bucket = destination.bucket.queued_in(queues);
        if self.is_patient {
            destination.bucket =
                destination.bucket.briefly_patient().reporting_to(self.setback.clone());
        }
        Ok(destination)
    }
}

/// Deletes damaged objects, and everything that refers to absent data. The next backup stores that data again.
async fn mend(client: &Client, repository: &Repository) -> Result<(), Error> {
    // The mark makes the next run continue after a crash.
    client.ask::<()>(Operation::Suspect { is_suspect: true }).await?;
    for path in client.ask::<Vec<String>>(Operation::FindRotten).await? {
        tracing::warn!(repository = %repository.name, %path, "deleting a damaged object on a keeper");
        client.ask::<()>(Operation::Delete { path }).await?;
    }
    upkeep::forget_absent(repository).await?;
    client.ask(Operation::Suspect { is_suspect: false }).await
}
