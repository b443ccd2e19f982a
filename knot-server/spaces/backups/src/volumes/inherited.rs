//! A keeper's care for the repositories of removed servers and of earlier restores, which have no writer.

mod handover;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use knot_core::{
    id::{Id, ServerId},
    model::{SnapshotRef, Space},
    replica::Replica,
};
use knot_records::{Snapshot, SpaceBackups};

use super::{Repositories, catalogue, retention::Retention};
use crate::keepers::{self, Error, Name, Operation, Place, Urgency, removal_of};

/// How long the snapshots stay that no record names.
const KEEP_UNUSED: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The snapshots on one keeper that records name, by their writer and space, in the order of writing.
type Recorded = BTreeMap<(ServerId, Id<Space>), Vec<Snapshot>>;

impl Repositories {
    /// Applies retention to the repositories that this server keeps for removed servers and earlier
    /// restores, prunes them, and finally deletes them. The server's database must be current.
    ///
    /// # Errors
    /// The disk or a repository fails. The other repositories are still pruned.
    pub async fn prune_inherited(&self) -> Result<(), Error> {
        let (keeper, replica) = (self.keeper().ok_or(Error::Off)?, self.keyring.replica());
        let failed = |fault| Error::Keeper { name: keeper.id().to_string(), fault };
        let mut names = keeper.survey().await.map_err(failed)?;
        names.retain(|name| name.is_inherited(replica));
        let recorded = recorded_at(replica, keeper.id());
        // First, so that no snapshot is deleted in favour of a lost one.
        self.publish_losses(&recorded).await?;
        let (is_wanted, mut result) = (judge(replica, keeper.id(), &recorded), Ok(()));
        for name in names {
            result = result.and(self.thin_out(&name, &is_wanted).await);
        }
        result.and(self.publish_losses(&recorded).await)
    }

    async fn thin_out(
        &self,
        name: &Name,
        is_wanted: &BTreeMap<SnapshotRef, bool>,
    ) -> Result<(), Error> {
        let (client, replica) = (self.client(&name.to_string())?, self.keyring.replica());
        let repository = self.kept(client.clone())?;
        for (id, created) in repository.snapshot_times().await? {
            let snapshot = SnapshotRef { repository: name.to_string(), id };
            let since = removal_of(replica, name.writer).map_or(created, |time| time.max(created));
            let is_recent = !replica.has_passed(since, KEEP_UNUSED);
            if !is_wanted.get(&snapshot).copied().unwrap_or(is_recent) {
                repository.forget(&snapshot.id).await?;
            }
        }
        self.prune_kept(&client, client.ask(Operation::Check).await?, Urgency::Routine).await
    }

    /// Publishes which recorded snapshots of removed servers are not on the disk.
    async fn publish_losses(&self, recorded: &Recorded) -> Result<(), Error> {
        let replica = self.keyring.replica();
        let mut stored = BTreeMap::<String, BTreeSet<String>>::new();
        let mut gone = BTreeMap::<Id<Space>, BTreeSet<String>>::new();
        for ((writer, space), snapshots) in recorded {
            if removal_of(replica, *writer).is_none() {
                continue;
            }
            let gone = gone.entry(*space).or_default();
            for snapshot in snapshots {
                let SnapshotRef { repository, id } = &snapshot.reference;
                if !stored.contains_key(repository) {
                    stored.insert(repository.clone(), self.snapshots_in(repository).await?);
                }
                if stored.get(repository).is_some_and(|ids| !ids.contains(id)) {
                    gone.insert(id.clone());
                }
            }
        }
        for (space, ids) in gone {
            let published = keepers::publish_gone(replica, space, &ids).await;
            published.map_err(|error| Error::Other(error.to_string()))?;
        }
        Ok(())
    }
}

fn recorded_at(replica: &Replica, keeper: ServerId) -> Recorded {
    let mut recorded = Recorded::new();
    for space in catalogue::spaces(replica) {
        let records = replica.all_records::<SpaceBackups>(SpaceBackups::subject(space)).into_iter();
        let written = records.map(|(writer, record)| (writer, record.snapshots));
        for (writer, snapshots) in written.chain(keepers::left_by_removed(replica, space)) {
            for snapshot in Place::Keeper(keeper).filter(&snapshots) {
                recorded.entry((writer, space)).or_default().push(snapshot);
            }
        }
    }
    recorded
}

/// Returns whether each recorded snapshot stays. A member applies retention to its snapshots itself.
fn judge(replica: &Replica, keeper: ServerId, recorded: &Recorded) -> BTreeMap<SnapshotRef, bool> {
    let mut is_wanted = BTreeMap::new();
    for ((writer, space), snapshots) in recorded {
        is_wanted.extend(snapshots.iter().map(|one| (one.reference.clone(), true)));
        if removal_of(replica, *writer).is_some() {
            let record = SpaceBackups { snapshots: snapshots.clone(), ..SpaceBackups::default() };
            let retention = Retention::read(replica, *space);
            let verdict = retention.judge(*writer, &record, Place::Keeper(keeper), false);
            is_wanted.extend(verdict.due.into_iter().map(|one| (one, false)));
        }
    }
    is_wanted
}
