//! The checks after the end of the faults.
//!
//! 1. Without any request, each space comes to rest, and a keeper gets its last files.
//!    Its `history` and its `sets` are still there.
//!    No space stays late, and no backup counts that `harms` have destroyed.
//!    No space stays paused, and each deletion is undone unless its time is over.
//! 2. One more server loses its disk, and some of its spaces continue elsewhere. A single server is pruned instead.
//! 3. Each space starts, unless a fault has destroyed its files. Then users must not be told that it is kept.
//! 4. All spaces are deleted. A week later, some of them return with their files, and are deleted again.
//! 5. After the 30 days, the engines have nothing.

use std::{sync::Arc, time::Duration};

use knot_backups::{keepers::keeper_of, volumes::gaps};
use knot_core::model::{DesiredState, ObservedState, Source};
use knot_engine::{Instance, State};
use knot_facts::backups::last_backup;
use knot_records::Stage;
use rand::seq::IndexedRandom as _;
use tokio::time::Instant;
use uuid::Uuid;

use super::{Lives, clusters::Kind, deletions::WEEK};
use crate::{
    disks::omit_key_files,
    oracle::STORE,
    story::NAMES,
    world::{SERVERS, World},
};

/// How long a server that has just returned may take to link to the others.
const LINKING_TIME: Duration = Duration::from_secs(3);
/// The number of spaces that return after a week.
const UNDELETED: usize = 2;

impl Lives<'_> {
    pub(super) async fn end(&mut self) {
        self.end_faults().await;
        for life in 0..self.spaces.len() {
            self.turn_to(life);
            self.undelete(life).await;
        }
        self.come_to_rest().await;
        self.check_harms().await;
        let mut living = Vec::new();
        for life in 0..self.spaces.len() {
            if self.spaces[life].deleted.is_none() {
                self.turn_to(life);
                living.push((life, self.check_keeper().await));
                self.wait_for_saved_sets().await;
            }
        }
        self.check_disks().await;
        self.check_saved_set().await;
        self.check_history().await;
        let lost = match self.kind {
            Kind::Single => self.prune_all(&living).await,
            Kind::Keepers | Kind::Store => Some(self.lose_one_more(&living).await),
        };
        self.come_to_rest().await;
        let mut running = Vec::new();
        for &(life, keeper) in &living {
            self.turn_to(life);
            if self.check_start(keeper.is_some() && keeper != lost).await {
                running.push(life);
            }
        }
        self.check_disks().await;
        for (life, _) in living {
            self.turn_to(life);
            self.delete(life).await;
        }
        let undeleted = running.sample(&mut self.rng, UNDELETED).copied().collect();
        self.check_undeletes(undeleted).await;
        self.check_removal().await;
    }

    /// Ends all faults, and waits until each space is at rest.
    pub(super) async fn end_faults(&mut self) {
        self.mend_all().await;
        self.world.story.add("the faults end");
        self.world.pass(LINKING_TIME).await;
        self.check_pauses().await;
        self.come_to_rest().await;
    }

    async fn check_undeletes(&mut self, lives: Vec<usize>) {
        self.world.pass(WEEK).await;
        for life in lives {
            self.turn_to(life);
            self.world.wait_until_gone().await;
            self.undelete(life).await;
            if self.spaces[life].deleted.is_none() {
                self.turn_to(life);
                assert!(self.check_start(true).await);
                self.delete(life).await;
            }
        }
    }

    /// Stops the spaces, and prunes each one as soon as its last files are kept. No backup is lost.
    async fn prune_all(&mut self, living: &[(usize, Option<usize>)]) -> Option<usize> {
        for &(life, _) in living {
            self.turn_to(life);
            self.world.request_stop().await;
        }
        self.come_to_rest().await;
        for &(life, _) in living {
            self.turn_to(life);
            if self.check_keeper().await.is_some() {
                self.world.prune_unused();
            }
        }
        None
    }

    pub(super) fn turn_to(&mut self, life: usize) {
        self.world.space = self.spaces[life].id;
        self.world.story.turn_to(Some(self.world.space.uuid()));
    }

    async fn come_to_rest(&mut self) {
        self.world.spread().await;
        for life in 0..self.spaces.len() {
            self.turn_to(life);
            self.world
                .until("the space to come to rest", |world| world.is_at_rest().then_some(()))
                .await;
        }
    }

    /// Waits until the records name a backup with the last write of a space, and reads that backup. Returns the keeper.
    async fn check_keeper(&mut self) -> Option<usize> {
        let world = &mut *self.world;
        let (space, oracle) = (world.space.uuid(), Arc::clone(&world.oracle));
        let files = oracle.lock().files(space);
        if files.is_empty()
            || world.doc().pending_fill().is_some()
            || oracle.lock().may_be_lost(space)
        {
            return None;
        }
        let written = oracle.lock().last_write(space);
        let began = Instant::now();
        let kept = world.until("a backup of the last files", |world| {
            world.check_wait(began.elapsed());
            world.claim().filter(|(_, one, time)| *time >= written && !gaps::may_be_torn(one))
        });
        let (keeper, snapshot, time) = kept.await;
        let found = world.read(&snapshot).await.unwrap();
        assert!(
            oracle.lock().may_have_saved(space, &found, time),
            "the keeper has {found:?}, not {files:?}\n{snapshot:?}"
        );
        if found == files {
            oracle.lock().kept(space);
        }
        world.until("the end of the backlog", |world| (!world.is_late()).then_some(())).await;
        Some(keeper)
    }

    /// Lets a server return with only its database, and returns that server. Each life comes with its keeper.
    async fn lose_one_more(&mut self, living: &[(usize, Option<usize>)]) -> usize {
        let lost = self.any_server();
        self.world.spread().await;
        self.world.story.turn_to(None);
        self.world.lose(lost).await;
        omit_key_files(&self.repositories);
        for &(life, keeper) in living.iter().step_by(2) {
            self.turn_to(life);
            match keeper.filter(|_| self.world.home() == lost) {
                Some(STORE) => {
                    let backup = last_backup(self.world.replica(), &self.world.doc()).unwrap();
                    self.world.recover((lost + 1) % SERVERS.len(), Some(&backup)).await;
                }
                Some(_) => drop(self.world.request_to_continue().await),
                None => {}
            }
        }
        self.world.story.turn_to(None);
        self.world.run(lost);
        lost
    }

    async fn check_removal(&mut self) {
        for life in 0..self.spaces.len() {
            self.turn_to(life);
            let volumes = Vec::from_iter(
                self.possible_volumes(&self.spaces[life]).iter().map(Uuid::to_string),
            );
            let is_gone = |world: &World| {
                let mut left = SERVERS.into_iter().flat_map(|server| world.volumes(server));
                (!left.any(|one| volumes.iter().any(|id| one.ends_with(id)))).then_some(())
            };
            self.world.until("the removal of the deleted space's volumes", is_gone).await;
        }
        for &server in self.kind.servers() {
            let what = format!("an empty engine on {}", NAMES[server]);
            let is_empty = |world: &World| {
                world.engines[server].instances().is_empty() && world.volumes(server).is_empty()
            };
            self.world.until(&what, |world| is_empty(world).then_some(())).await;
        }
    }

    /// Starts a space, and returns whether it runs. The oracle judges its files.
    async fn check_start(&mut self, is_kept: bool) -> bool {
        let world = &mut *self.world;
        let Err(cause) = world.try_start().await else {
            assert!(world.files().is_some(), "the space keeps no files");
            return true;
        };
        world.story.add(format_args!("the start has failed: {cause}"));
        assert!(!is_kept, "the space is kept, but does not start");
        let space = world.doc();
        let has_lost_original = space.awaited_original().is_some_and(|original| {
            let is_here = world
                .replica()
                .get(original)
                .is_some_and(|one| one.placement.server == space.placement.server);
            !is_here || world.oracle.lock().may_be_lost(original.uuid())
        });
        assert!(
            has_lost_original || world.oracle.lock().may_be_lost(space.id().uuid()),
            "the space does not start"
        );
        let has_older_copy = world.until("the space to count as not kept", |world| {
            // A backup from after a prune says that it lacks a volume.
            let is_kept = world.kept_backup().is_some_and(|one| one.is_complete());
            if is_kept { world.claim().map(|_| true) } else { Some(false) }
        });
        // An earlier keeper can still have history.
        let has_older_copy = has_older_copy.await;
        if has_older_copy {
            world.try_start().await.expect("the space is kept, but does not start");
        }
        has_older_copy
    }
}

impl World {
    /// Returns whether the space has reached its desired state, or has failed with a cause. Engines and records agree.
    fn is_at_rest(&self) -> bool {
        let (space, status) = (self.doc(), self.status());
        let mut instances =
            Vec::from_iter(self.engines.iter().flat_map(|engine| engine.instances()));
        instances.retain(|one| one.labels.space == space.id().uuid());
        if self.replica().get(self.space).is_none() {
            return instances.is_empty();
        }
        let is_current = |one: &Instance| {
            (one.labels.owner.home, one.labels.generation)
                == (space.placement.server.0, status.generation)
        };
        let stage = status.files.incoming(space.fill.placement).map(|incoming| &incoming.stage);
        // Only a start fetches files from the store.
        let is_stored =
            |source: &Source| matches!(source, Source::Snapshot(one) if keeper_of(one).is_none());
        // Its next start fails, and says how to recover it.
        let has_moved_without_files = stage.is_none()
            && space.fill.placement == space.moving.placement
            && self.oracle.lock().may_be_lost(space.id().uuid());
        let is_filling = space.pending_fill().is_some_and(|source| !is_stored(source))
            && !matches!(stage, Some(Stage::Failed(_)))
            && !has_moved_without_files;
        space.moving_to().is_none()
            && match (space.desired, status.state) {
                (DesiredState::Stopped, ObservedState::Created | ObservedState::Stopped) => {
                    instances.is_empty() && !is_filling
                }
                (DesiredState::Running, ObservedState::Running) => {
                    status.generation.term == space.placement.term
                        && matches!(&instances[..], [only] if is_current(only) && only.state == State::Running)
                }
                (DesiredState::Running, ObservedState::Failed) => {
                    status.cause.is_some() && status.retry.is_none() && instances.is_empty()
                }
                _ => false,
            }
    }
}
