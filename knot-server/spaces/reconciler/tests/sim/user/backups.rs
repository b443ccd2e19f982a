//! The user requests, reads and restores backups, and recovers spaces.

use std::time::Duration;

use futures_util::TryStreamExt as _;
use knot_backups::{
    keepers::keeper_of,
    volumes::{Error, Reader, audience::Readers, catalogue, gaps, newer_work},
};
use knot_core::{
    id::{Id, ServerId},
    model::{Ownership, SnapshotRef, Source, Space, Template, User, Volume},
    replica::Batch,
};
use knot_facts::{
    aside::{self, Aside},
    backups::{SecondCopy, last_backup, second_copy},
};
use knot_records::{BackupReason, Snapshot, SpaceBackups};

use super::MAX_ATTEMPTS;
use crate::{
    agent::busy::BUSY_FILE,
    oracle::{Files, STORE, read_files},
    story::NAMES,
    world::World,
};

/// How long a user waits after a failed backup. An agent needs some seconds to reach a server that has returned.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Returns the path of the tree with which users work: the volume `data`, or else the system.
fn workplace(snapshot: &Snapshot) -> &'static str {
    let [data, system] = ["volumes/data", "volumes/.system"];
    let has = |tree| snapshot.roots.contains_key(tree);
    if has(system) && !has(data) { system } else { data }
}

async fn content(reader: &Reader, snapshot: &Snapshot, name: &str) -> Result<Vec<u8>, Error> {
    let (_, chunks) =
        reader.clone().file(format!("{}/{name}", workplace(snapshot)).as_bytes()).await?;
    Ok(chunks.try_collect::<Vec<_>>().await?.concat())
}

impl World {
    /// Turns off the backups of changes, which would race with those that a test requests.
    pub(crate) async fn back_up_only_on_request(&mut self) {
        self.edit_template(|edit| edit.set(Template::backup_interval, Some(24 * 60 * 60))).await;
    }

    /// Returns the backups that users see, newest first.
    pub(crate) fn backups(&self) -> Vec<Snapshot> {
        catalogue::of_space(self.replica(), self.space)
    }

    /// Returns the newest backup with a reason, as soon as there is one.
    pub(crate) async fn wait_for_backup(&mut self, reason: BackupReason) -> Snapshot {
        self.until(&format!("a backup with the reason {reason}"), |world| {
            world.backups().into_iter().find(|one| one.reason == reason)
        })
        .await
    }

    /// Returns the server that keeps a backup, or [`STORE`].
    pub(crate) fn place_of(&self, snapshot: &Snapshot) -> usize {
        keeper_of(&snapshot.reference).map_or(STORE, |keeper| self.number(keeper))
    }

    /// Returns where users are told that the files have a second copy.
    pub(crate) fn second_copy(&self) -> SecondCopy {
        second_copy(self.replica(), &self.doc())
    }

    /// Waits until the records name a keeper that is up. Returns that server and its snapshot.
    pub(crate) async fn wait_for_keeper(&mut self) -> (usize, Snapshot) {
        self.until("a second copy", |world| match world.second_copy() {
            SecondCopy::Kept { keeper, snapshot, flaw: None, .. } => {
                Some((world.number(keeper), snapshot)).filter(|(keeper, _)| world.is_up(*keeper))
            }
            _ => None,
        })
        .await
    }

    /// Requests a backup, and returns the number of the request.
    pub(crate) async fn request_backup(&self) -> u64 {
        let served = catalogue::served(self.replica(), self.space);
        let request = self.doc().backup_request.max(served) + 1;
        self.request("a backup", move |edit| edit.set(Space::backup_request, request)).await;
        request
    }

    /// Backs the space up. Returns the snapshot, which may be incomplete, or the cause of a failure.
    pub(crate) async fn try_back_up(&mut self) -> Result<Snapshot, String> {
        let request = self.request_backup().await;
        let record = self.until("the backup", |world| {
            let (subject, home) = (SpaceBackups::subject(world.space), world.id(world.home()));
            let record = world.replica().record::<SpaceBackups>(subject, home);
            record.filter(|record| record.served >= request)
        });
        let SpaceBackups { failure, snapshots, .. } = record.await;
        let mut newest_first = snapshots.into_iter().rev();
        match failure {
            Some(failure) => Err(failure.cause),
            None => newest_first
                .find(|one| one.reason == BackupReason::Requested)
                .ok_or_else(|| "the space has no files".to_owned()),
        }
    }

    /// Backs the space up, and waits until all servers know of that. Repeats a backup that fails.
    pub(crate) async fn back_up(&mut self) -> Snapshot {
        for _ in 0..MAX_ATTEMPTS {
            match self.try_back_up().await {
                Ok(snapshot) => {
                    self.spread().await;
                    return snapshot;
                }
                Err(cause) => self.story.add(format_args!("the backup has failed: {cause}")),
            }
            self.pass(RETRY_DELAY).await;
        }
        panic!("the space cannot be backed up");
    }

    /// Like [`World::back_up`], and waits until users are told of a second copy. Returns the keeper.
    pub(crate) async fn save(&mut self) -> usize {
        self.back_up().await;
        let (keeper, _) = self.wait_for_keeper().await;
        self.oracle.lock().kept(self.space.uuid());
        self.spread().await;
        keeper
    }

    /// Returns the content of a file in a backup.
    pub(crate) async fn read_file(
        &self,
        snapshot: &Snapshot,
        name: &str,
    ) -> Result<Vec<u8>, Error> {
        content(&self.repositories().open(&snapshot.reference).await?, snapshot, name).await
    }

    /// Returns the files in a backup.
    pub(crate) async fn read(&self, snapshot: &Snapshot) -> Result<Files, Error> {
        // A restore takes a lost volume from an earlier backup.
        let all = self.backups();
        let has_data = |one: &&Snapshot| one.roots.contains_key("volumes/data");
        let mut layers = [snapshot].into_iter().chain(gaps::sources(snapshot, &all));
        let snapshot = layers.find(has_data).unwrap_or(snapshot);
        let (reader, mut files) =
            (self.repositories().open(&snapshot.reference).await?, Files::new());
        for entry in reader.list(workplace(snapshot).as_bytes()).await? {
            let name = String::from_utf8_lossy(&entry.path).into_owned();
            if name != BUSY_FILE {
                let content = content(&reader, snapshot, &name).await?;
                files.insert(name, String::from_utf8_lossy(&content).into_owned());
            }
        }
        Ok(files)
    }

    /// Requests a restore into the space, which must then start with `files`.
    pub(crate) async fn request_restore(&self, snapshot: SnapshotRef, files: Files) {
        self.oracle.lock().chosen(self.space.uuid(), files);
        self.request("a restore", |edit| {
            Space::restore(edit, edit.placement.server, snapshot);
            edit.set(Space::restore_term, edit.placement.term);
        })
        .await;
    }

    /// Asks for the files of a backup in one volume, at the next start.
    pub(crate) async fn request_volume(&self, name: &'static str, snapshot: &Snapshot) {
        self.request_files(name, snapshot.reference.clone()).await;
    }

    /// Returns the files that the space has set aside, newest first.
    pub(crate) fn sets(&self) -> Vec<Aside> {
        aside::of(self.replica(), &self.doc())
    }

    /// Returns the files of a disk on a server.
    pub(crate) fn files_on(&self, server: ServerId, disk: &str) -> Files {
        read_files(&self.engines[self.number(server)].disk.join(disk))
    }

    /// Gives up the volumes of a set.
    pub(crate) async fn remove_set(&self, files: &Aside) {
        self.story.add(format_args!("the user removes the set {:.12}", files.set.id));
        let mut batch = Batch::new(self.author());
        for disk in &files.disks {
            let (name, given_up) = (disk.name.clone(), self.files_on(files.server, &disk.name));
            self.oracle.lock().given_up(&given_up);
            batch.edit(disk.volume.as_ref().unwrap().id(), move |edit| {
                edit.insert(Volume::discard, &name);
                Ok(())
            });
        }
        self.replica().commit(batch).await.unwrap();
    }

    /// Asks for the first disk of a set in one volume, at the next start.
    pub(crate) async fn request_disk(&self, name: &'static str, files: &Aside) {
        self.request_files(name, files.disks[0].reference(&self.doc())).await;
    }

    async fn request_files(&self, name: &'static str, reference: SnapshotRef) {
        let choose = move |edit: &mut knot_core::schema::Edit<'_, Space>| {
            edit.put(Space::volume_restores, &name.to_owned(), reference);
        };
        self.request("the restore of a volume", choose).await;
    }

    /// Restores a backup into the space, and waits until it runs.
    pub(crate) async fn restore(&mut self, snapshot: &Snapshot) {
        let files = self.read(snapshot).await.unwrap();
        self.request_restore(snapshot.reference.clone(), files).await;
        self.start().await;
    }

    /// Recovers the space on a server, with the files of a backup or with empty volumes.
    pub(crate) async fn recover(&self, server: usize, snapshot: Option<&Snapshot>) {
        let placement = self.doc().next_placement(self.id(server));
        let source = snapshot.map(|one| Source::Snapshot(one.reference.clone()));
        self.oracle.lock().recovered(self.space.uuid(), placement.term);
        if source.is_none() {
            self.oracle.lock().chosen(self.space.uuid(), Files::new());
        }
        self.request(&format!("to continue on {}", NAMES[server]), move |edit| {
            edit.set(Space::placement, placement);
            Space::recover_volumes(edit, placement, source);
        })
        .await;
    }

    /// Recovers the space on the keeper of its newest backup, and returns that server.
    pub(crate) async fn request_to_continue(&self) -> usize {
        let snapshot = last_backup(self.replica(), &self.doc()).unwrap();
        let keeper = self.number(keeper_of(&snapshot.reference).unwrap());
        self.recover(keeper, Some(&snapshot)).await;
        keeper
    }

    /// Returns the backups with the newer work that recoveries have left behind.
    pub(crate) fn newer_work(&self) -> Vec<Snapshot> {
        newer_work::pending(self.replica(), &self.doc())
    }

    /// Makes another user the owner.
    pub(crate) async fn give_away(&self) {
        self.request("a change of owner", |edit| {
            let (term, user) = (edit.ownership.term + 1, Id::from_uuid(uuid::Uuid::max()));
            Space::begin_ownership(edit, Ownership { term, user }, 0);
        })
        .await;
    }

    /// Shares the space with a user.
    pub(crate) async fn share(&self, user: Id<User>) {
        self.request("a share", move |edit| {
            let seen = edit.restore_marks();
            Space::number_share(edit, user, &seen);
            let ownership = edit.ownership;
            edit.put(Space::shares, &user, ownership);
        })
        .await;
    }

    /// Returns whether all guests of the space may have a backup.
    pub(crate) fn is_for_guests(&self, snapshot: &Snapshot) -> bool {
        Readers::from(snapshot).excluded_guests(self.space, &self.doc()).is_empty()
    }

    /// Ends the share with a user.
    pub(crate) async fn unshare(&self, user: Id<User>) {
        self.request("the end of a share", move |edit| edit.remove_entry(Space::shares, &user))
            .await;
    }

    /// Ends the notice about newer work.
    pub(crate) async fn dismiss(&self, work: &Snapshot) {
        let copy = newer_work::key(work);
        self.request("the end of a notice", move |edit| edit.insert(Space::settled_copies, &copy))
            .await;
    }

    /// Restores newer work as a new space on its old home, and ends the notice.
    pub(crate) async fn fetch(&self, work: &Snapshot, name: &str) -> Id<Space> {
        let (files, source) =
            (self.read(work).await.unwrap(), Source::Snapshot(work.reference.clone()));
        let home = self.number(work.files_of.server);
        let new = self.create_on(home, name, self.doc().template, |edit, placement| {
            Space::replace_volumes(edit, placement, source);
        });
        let new = new.await;
        self.oracle.lock().chosen(new.uuid(), files);
        self.dismiss(work).await;
        new
    }
}
