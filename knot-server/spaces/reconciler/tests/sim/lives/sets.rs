//! Users empty volumes, take sets back and remove them. No files that they have written go or hide without a reason.
//!
//! - After each step, each volume on an engine has a record.
//! - After each step, each volume with a user's files that a home has removed is that of a deleted space or a removed set.
//! - At rest, the records of volumes equal the engines, and each volume with a user's files is in use or listed.
//! - A listed set has its files: for its space at the next start, and in its backup. No backup of a set stays due.

use std::{mem::take, time::Duration};

use knot_core::{
    generation::Generation,
    id::Id,
    model::{ObservedState, Tree},
};
use knot_facts::{
    aside::Aside,
    backups::{Coverage, due::Facts},
    indexes::volumes_of,
    volumes::engine_id,
};
use knot_records::{DiskRecord, VolumeStatus};
use rand::seq::SliceRandom as _;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{Life, Lives};
use crate::{
    engine::DATA,
    oracle::{Files, read_files},
    story::NAMES,
    volumes::crash_after_request_to_empty,
    world::World,
};

/// The number of spaces of a cluster that take a set back.
const EXCHANGES: usize = 3;
/// How long homes may take to bring their records and their engines into line, once the faults have ended.
const PATIENCE: Duration = Duration::from_secs(3 * 60);

impl Lives<'_> {
    /// Removes one of the sets that the user sees, unless the space may need it for its next start.
    pub(super) async fn remove_set(&mut self, choice: usize) {
        let sets = self.world.sets();
        if !sets.is_empty() && self.world.doc().pending_fill().is_none() {
            let set = &sets[choice % sets.len()];
            self.given_up.extend(set.disks.iter().map(|disk| disk.name.clone()));
            self.world.remove_set(set).await;
        }
    }

    /// Checks that each server that runs has recorded all volumes on its engine.
    pub(super) fn check_records(&self) {
        let world = &*self.world;
        for &server in world.servers.iter().filter(|server| self.runs(**server)) {
            for path in world.volumes(server) {
                let id: Uuid = path.file_name().unwrap().to_str().unwrap().parse().unwrap();
                let (replica, subject) = (world.replica_of(server), DiskRecord::subject(id));
                let record = replica.record::<DiskRecord>(subject, world.id(server));
                assert!(record.is_some(), "{} has no record of volume {id}", NAMES[server]);
            }
        }
    }

    /// Judges the volumes with a user's files that homes have removed since the last call.
    pub(super) fn check_removed(&mut self) {
        let engines = self.world.engines.iter();
        let removed =
            Vec::from_iter(engines.flat_map(|engine| take(&mut engine.contents.lock().removed)));
        for (volume, space) in removed {
            let is_live = |life: &Life| life.id.uuid() == space && life.deleted.is_none();
            if self.spaces.iter().any(is_live) && !self.given_up.contains(&volume.to_string()) {
                self.world.space = Id::from_uuid(space);
                panic!("volume {volume} is removed, although no user has given it up");
            }
        }
    }

    /// Waits until each space is in order. The faults must have ended.
    pub(super) async fn check_disks(&mut self) {
        let deadline = Instant::now() + PATIENCE;
        for life in 0..self.spaces.len() {
            if self.spaces[life].deleted.is_some() {
                continue;
            }
            self.turn_to(life);
            let ids = Vec::from_iter(self.spaces[life].ids().map(|id| id.uuid()));
            let in_order = self.world.until("records that equal the engines", |world| {
                let Some(fault) = world.servers.iter().find_map(|on| world.disorder(*on, &ids))
                else {
                    return Some(());
                };
                assert!(Instant::now() < deadline, "{fault}");
                None
            });
            in_order.await;
        }
        self.check_removed();
    }

    /// Interrupts the faults. Some running spaces take a set back, and later scenes meet the result.
    pub(super) async fn interlude(&mut self) {
        self.end_faults().await;
        self.check_disks().await;
        let mut lives = Vec::from_iter(0..self.spaces.len());
        lives.shuffle(&mut self.rng);
        let mut left = EXCHANGES;
        for life in lives {
            self.turn_to(life);
            let has_data = self.world.mounts().is_some_and(|all| all.contains_key(DATA));
            if left > 0 && self.spaces[life].deleted.is_none() && has_data {
                left -= 1;
                self.world.exchange_data().await;
            }
        }
        self.world.story.turn_to(None);
        self.world.spread().await;
        self.world.story.add("the faults return");
        for engine in &self.world.engines {
            engine.faults.lock().end_of_hangs = CancellationToken::new();
        }
    }

    /// Waits until no server has archives of the space to back up.
    pub(super) async fn wait_for_saved_sets(&mut self) {
        let saved = self.world.until("the backups of all sets", |world| {
            let coverage = Coverage::read(world.replica());
            let due = |on: &usize| Facts::read(&coverage, world.space, world.id(*on))?.archives;
            world.servers.iter().find_map(due).is_none().then_some(())
        });
        saved.await;
    }

    /// Compares a set with its backup. To save time, it reads only one.
    pub(super) async fn check_saved_set(&mut self) {
        for life in 0..self.spaces.len() {
            if self.spaces[life].deleted.is_some() {
                continue;
            }
            self.turn_to(life);
            let (world, tree) = (&*self.world, Tree::Volume("data".to_owned()));
            for set in world.sets() {
                let find = || {
                    let saved = set.set.saved.as_ref()?;
                    world.backups().into_iter().find(|one| one.reference == *saved)
                };
                let backup = find().filter(|one| {
                    one.is_intact()
                        && one.roots.contains_key(&tree.to_string())
                        && !world.may_have_lost(one)
                });
                let disk = set.disks.iter().find(|disk| disk.tree() == tree);
                let Some((backup, disk)) = backup.zip(disk) else { continue };
                let expected = world.files_on(set.server, &disk.name);
                match world.read(&backup).await {
                    Ok(found) => assert_eq!(found, expected, "{backup:?}"),
                    // Retention can have removed it meanwhile.
                    Err(error) => assert!(find().is_none(), "{error}\n{backup:?}"),
                }
                return;
            }
        }
    }
}

impl World {
    /// Describes what is wrong with the volumes of the space on a server. `ids` are all that the space has had.
    fn disorder(&self, server: usize, ids: &[Uuid]) -> Option<String> {
        let (space, engine, at) = (self.doc(), &self.engines[server], NAMES[server]);
        let is_home = self.home() == server;
        // A home archives the replaced files only when the new ones arrive.
        if is_home && space.pending_fill().is_some() {
            return None;
        }
        let exists = |name: &String| engine.disk.join(name).exists();
        let mut visible = Vec::new();
        for volume in volumes_of(self.replica(), self.space) {
            let status: VolumeStatus =
                self.replica().record(volume.id(), self.id(server)).unwrap_or_default();
            let is_true = status.engine_id.iter().all(|name| exists(name) != status.lost)
                && status.archived.iter().all(exists)
                && !status.pruned.iter().any(exists);
            if !is_true {
                return Some(format!("the engine of {at} differs from its record: {status:?}"));
            }
            let current = engine_id(volume.id(), &volume, Some(&space));
            visible.extend(is_home.then(|| current.to_string()));
        }
        let own = self.sets().into_iter().filter(|one| one.server == self.id(server));
        visible.extend(own.flat_map(|one| one.disks).map(|disk| disk.name));
        let workplaces = engine.contents.lock().workplaces.clone();
        workplaces.into_iter().find_map(|(volume, space)| {
            let name = volume.to_string();
            let files = read_files(&engine.disk.join(&name));
            (ids.contains(&space) && !files.is_empty() && !visible.contains(&name))
                .then(|| format!("volume {name} on {at} is neither in use nor listed: {files:?}"))
        })
    }

    /// Lets the running space take a set back into its volume `data`. If its home has none, it empties that volume first.
    async fn exchange_data(&mut self) {
        let home = self.home();
        // Otherwise, a stop would write to the files that make way.
        self.engines[home].contents.lock().writes_at_stops = false;
        if self.set_for_data().is_none() {
            let before = self.begin_exchange(Files::new());
            crash_after_request_to_empty(self).await;
            self.end_exchange(before).await;
            self.try_write("a", &format!("{}/emptied", self.doc().name));
        }
        let set = self.until("the set", Self::set_for_data).await;
        let files = self.files_on(set.server, &set.disks[0].name);
        self.oracle.lock().given_up(&files);
        let before = self.begin_exchange(files);
        self.request_disk("data", &set).await;
        self.request_restart().await;
        self.end_exchange(before).await;
        self.engines[home].contents.lock().writes_at_stops = true;
    }

    /// Returns a set on the home, with only its disk for the volume `data`.
    fn set_for_data(&self) -> Option<Aside> {
        let home = self.doc().placement.server;
        self.sets().into_iter().filter(|one| one.server == home).find_map(|mut one| {
            one.disks
                .retain(|disk| disk.target(self.replica()).is_some_and(|to| to.name == "data"));
            (!one.disks.is_empty()).then_some(one)
        })
    }

    /// Tells the oracle which files the next start must have. Returns the present generation.
    fn begin_exchange(&self, files: Files) -> Generation {
        self.oracle.lock().change(self.space.uuid(), files);
        self.status().generation
    }

    async fn end_exchange(&mut self, before: Generation) {
        let restart = self.until("the restart with other files", |world| {
            let status = world.status();
            (status.generation > before && status.state == ObservedState::Running).then_some(())
        });
        restart.await;
        self.oracle.lock().change_ended(self.space.uuid());
    }
}
