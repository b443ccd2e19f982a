//! The steps of users. A request that the server's rule would refuse is left out.

use std::time::Duration;

use knot_core::{
    model::{DesiredState, ObservedState},
    replica::Writes,
};
use rand::RngExt as _;
use tokio::time::sleep;

use super::Lives;
use crate::oracle::STORE;

/// How long a request waits until its server holds the previous one.
const TOKEN_TIMEOUT: Duration = Duration::from_millis(200);
/// Maximum time from the request for a stop to a prune, in milliseconds. The backup of the stop takes about as long.
const MAX_PRUNE_DELAY: u64 = 200;
/// Before one in this many requests, the user reads the backup that counts.
const REQUESTS_PER_READ: u32 = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    /// Stops a space that should run and has not failed, and starts any other.
    Switch,
    Restart,
    /// If the space is stopped or has failed, the user starts it instead.
    Write,
    BackUp,
    /// If the home is away, the user continues instead.
    Move,
    /// Continues even if the home answers.
    Continue,
    Copy,
    /// Each later request undeletes the space instead.
    Delete,
    /// Stops the space. If that has worked in time, an admin prunes its volumes.
    Prune,
    /// Gives up files that were set aside.
    RemoveSet,
}

impl Request {
    pub(super) const WEIGHTS: [(Self, u32); 10] = [
        (Self::Switch, 8),
        (Self::Restart, 2),
        (Self::Write, 14),
        (Self::BackUp, 2),
        (Self::Move, 10),
        (Self::Continue, 3),
        (Self::Copy, 3),
        (Self::Delete, 2),
        (Self::Prune, 2),
        (Self::RemoveSet, 2),
    ];
}

impl Lives<'_> {
    /// Makes a request through the server `via`, or through the next one that runs. `other` is a target, or chooses a file.
    pub(super) async fn request(
        &mut self,
        life: usize,
        request: Request,
        via: usize,
        other: usize,
    ) {
        let (all, is_read) = (self.kind.servers(), self.rng.random_ratio(1, REQUESTS_PER_READ));
        let mut servers = all.iter().copied().cycle().skip(via).take(all.len());
        let Some(via) = servers.find(|server| self.runs(*server)) else { return };
        let id = self.spaces[life].id;
        (self.world.space, self.world.via) = (id, Some(via));
        let token = &self.spaces[life].token;
        let replica = self.world.replica();
        // A tombstone can arrive before its document. knot then refuses an undelete.
        let is_known = || replica.get(id).or_else(|| replica.deleted(id)).is_some();
        if replica.wait_for(token, TOKEN_TIMEOUT).await.is_ok() && is_known() {
            self.world.story.turn_to(Some(id.uuid()));
            if self.spaces[life].deleted.is_none() {
                self.observe(life);
                self.note_history(life);
                self.check_claim(via, is_read).await;
            }
            let (changed, writes) = Writes::of(self.carry_out(life, request, via, other)).await;
            self.spaces[changed].token.extend(&writes.token());
            self.world.story.turn_to(None);
        }
        self.world.via = None;
    }

    /// Notes the state of a space and its copies, as the server shows it to the user.
    fn observe(&mut self, life: usize) {
        let world = &*self.world;
        self.spaces[life].servers[0] = world.home();
        if let Some((keeper, snapshot, _)) = world.claim() {
            world.oracle.lock().promised(world.space.uuid(), keeper, snapshot.time);
        }
        for copy in self.spaces.iter().filter(|one| one.original == Some(world.space)) {
            if world.replica().get(copy.id).is_some_and(|copy| copy.pending_fill().is_none()) {
                world.oracle.lock().copy_finished(copy.id.uuid());
            }
        }
    }

    /// Returns the life whose document the request has written.
    async fn carry_out(
        &mut self,
        life: usize,
        request: Request,
        via: usize,
        other: usize,
    ) -> usize {
        let (space, home) = (self.world.doc(), self.world.home());
        let should_run = space.desired == DesiredState::Running
            && self.world.status().state != ObservedState::Failed;
        match request {
            _ if self.spaces[life].deleted.is_some() => self.undelete(life).await,
            Request::Prune => {
                self.world.request_stop().await;
                sleep(Duration::from_millis(self.rng.random_range(0..MAX_PRUNE_DELAY))).await;
                if self.world.status().state == ObservedState::Stopped {
                    self.world.prune_unused();
                }
            }
            Request::Switch if should_run => self.world.request_stop().await,
            Request::Restart if should_run => self.world.request_restart().await,
            Request::Switch | Request::Restart => self.world.request_start().await,
            Request::Write => {
                let content = format!("{}/{}", space.name, self.spaces[life].writes);
                if self.world.try_write(["a", "b", "c"][other], &content) {
                    self.spaces[life].writes += 1;
                } else if !should_run {
                    self.world.request_start().await;
                }
            }
            Request::BackUp => drop(self.world.request_backup().await),
            Request::Move if self.reaches(via, home) => {
                self.spaces[life].servers[1] = other;
                self.world.request_move(other).await;
            }
            Request::Move | Request::Continue => {
                if let Some((keeper, snapshot, _)) =
                    self.world.claim().filter(|(keeper, ..)| self.reaches(via, *keeper))
                {
                    let near = if keeper == STORE { via } else { keeper };
                    let to = if other != home && self.reaches(via, other) { other } else { near };
                    if to != home {
                        self.spaces[life].servers[1] = near;
                        self.world.recover(to, Some(&snapshot)).await;
                    }
                }
            }
            Request::Copy => {
                let has_files =
                    space.pending_fill().is_none() && self.world.status().files.missing.is_empty();
                if self.reaches(via, home) && space.moving_to().is_none() && has_files {
                    let name = format!("copy-{}", self.spaces.len());
                    let (original, copy) = (space.id(), self.world.id_for(&name));
                    self.world.oracle.lock().copy_begun(copy.uuid(), original.uuid());
                    self.world.request_copy(&name).await;
                    self.add(copy, Some(original), home);
                    return self.spaces.len() - 1;
                }
            }
            Request::Delete => self.delete(life).await,
            Request::RemoveSet => self.remove_set(other).await,
        }
        life
    }
}
