//! The actions of the space's owner. Each request writes the fields that the server's rule for it writes.

use std::{fs, time::Duration};

use knot_backups::{keepers::keeper_of, volumes::catalogue};
use knot_core::{
    model::{
        DesiredState, Move, MovedVolumes, ObservedState, Snapshot, Source, Space, SpaceBackups,
        SpaceStatus,
    },
    replica::Doc,
    schema::Edit,
};
use knot_engine::{Instance, State};
use knot_facts::backups::{SecondCopy, second_copy};

use crate::{
    oracle::{Files, read_files},
    story::NAMES,
    world::{SERVERS, World},
};

/// How often a user repeats a request that has failed.
const MAX_ATTEMPTS: usize = 3;
/// How long a user waits after a failed backup. An agent needs some seconds to reach a server that has returned.
const BACKUP_RETRY_DELAY: Duration = Duration::from_secs(10);

impl World {
    pub(crate) fn doc(&self) -> Doc<Space> {
        self.replica().get(self.space).unwrap()
    }

    pub(crate) fn home(&self) -> usize {
        self.number(self.doc().placement.server)
    }

    /// Returns the home's record of the space.
    pub(crate) fn status(&self) -> SpaceStatus {
        self.replica().record(self.space, self.doc().placement.server).unwrap_or_default()
    }

    async fn request(
        &self,
        what: &str,
        change: impl FnOnce(&mut Edit<'_, Space>) + Send + 'static,
    ) {
        self.story.add(format_args!("the user requests {what}"));
        let edit = self.replica().edit(self.space, self.author(), |edit| {
            change(edit);
            Ok(())
        });
        edit.await.unwrap();
    }

    /// Requests a start, which also ends a failed generation.
    pub(crate) async fn request_start(&self) {
        let status = self.status();
        self.request("a start", move |edit| {
            edit.set(Space::desired, DesiredState::Running);
            if status.state == ObservedState::Failed {
                edit.set(Space::restart, status.generation.max(edit.restart));
            }
        })
        .await;
    }

    pub(crate) async fn request_stop(&self) {
        self.request("a stop", |edit| edit.set(Space::desired, DesiredState::Stopped)).await;
    }

    /// Requests a move with files. A move to the home cancels an earlier one.
    pub(crate) async fn request_move(&self, to: usize) {
        let id = self.id(to);
        self.request(&format!("a move to {}", NAMES[to]), move |edit| {
            if edit.moving_to().map_or(edit.placement, |now| now.placement).server != id {
                let (placement, volumes) = (edit.next_placement(id), MovedVolumes::Copied);
                edit.set(Space::moving, Move { placement, volumes });
            }
        })
        .await;
    }

    /// Starts the space, and waits until it runs. Repeats a start that fails.
    pub(crate) async fn start(&mut self) {
        for _ in 0..MAX_ATTEMPTS {
            self.request_start().await;
            let outcome = self.until("the outcome of a start", |world| {
                let (space, status) = (world.doc(), world.status());
                let is_current = status.generation.term == space.placement.term
                    && status.generation > space.restart;
                match status.state {
                    ObservedState::Running if is_current => world.files().map(|_| Ok(())),
                    ObservedState::Failed if is_current => Some(Err(status.cause)),
                    _ => None,
                }
            });
            match outcome.await {
                Ok(()) => return,
                Err(cause) => self.story.add(format_args!("the start has failed: {cause:?}")),
            }
        }
        panic!("the space does not start");
    }

    pub(crate) async fn stop(&mut self) {
        self.request_stop().await;
        let is_stopped = |world: &Self| world.status().state == ObservedState::Stopped;
        self.until("the stop", |world| is_stopped(world).then_some(())).await;
    }

    /// Moves the space, and waits until its new home has the files. Repeats a move that fails.
    pub(crate) async fn move_to(&mut self, to: usize) {
        for _ in 0..MAX_ATTEMPTS {
            self.request_move(to).await;
            self.until("the end of the move", |world| {
                let space = world.doc();
                (space.moving_to().is_none() && space.pending_fill().is_none()).then_some(())
            })
            .await;
            if self.home() == to {
                return;
            }
            self.story.add("the move has failed");
        }
        panic!("the space does not move");
    }

    /// Writes a file in the space. Returns `false` if the space does not run.
    pub(crate) fn try_write(&self, name: &str, content: &str) -> bool {
        let space = self.space.uuid();
        let Some(volume) = self.engines.iter().find_map(|engine| engine.enter(space)) else {
            return false;
        };
        self.story.add(format_args!("the user writes `{content}` to {name}"));
        // A backup may be reading on another thread, and must not see half of the content.
        let draft = volume.with_extension("draft");
        fs::write(&draft, content).unwrap();
        fs::rename(draft, volume.join(name)).unwrap();
        self.oracle.lock().written(space, name, content);
        true
    }

    pub(crate) fn write(&self, name: &str, content: &str) {
        assert!(self.try_write(name, content), "the space does not run");
    }

    /// Returns the files that programs in the space see, if it runs on its home.
    pub(crate) fn files(&self) -> Option<Files> {
        self.engines[self.home()].enter(self.space.uuid()).map(|volume| read_files(&volume))
    }

    /// Asserts that the space runs with exactly these files.
    #[track_caller]
    pub(crate) fn assert_files(&self, expected: &[(&str, &str)]) {
        let expected = expected.iter().map(|&(name, text)| (name.to_owned(), text.to_owned()));
        assert_eq!(self.files(), Some(expected.collect()));
    }

    /// Waits until the space runs with all its files, and the engines that are up have no other instance.
    pub(crate) async fn settle(&mut self) {
        self.start().await;
        self.until("the removal of all other instances", |world| {
            let up = SERVERS.into_iter().filter(|server| world.is_up(*server));
            let all = Vec::from_iter(up.flat_map(|server| world.engines[server].instances()));
            let is_space = |one: &Instance| {
                (one.labels.space, &one.state) == (world.space.uuid(), &State::Running)
            };
            matches!(&all[..], [only] if is_space(only)).then_some(())
        })
        .await;
        let expected = self.oracle.lock().files(self.space.uuid());
        assert_eq!(self.files(), Some(expected));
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

    /// Backs the space up, and waits until all servers know of that. Repeats a backup that fails. Returns the keeper.
    pub(crate) async fn save(&mut self) -> usize {
        for _ in 0..MAX_ATTEMPTS {
            let request = self.doc().backup_request + 1;
            self.request("a backup", move |edit| edit.set(Space::backup_request, request)).await;
            let record = self.until("the backup", |world| {
                let (subject, home) = (SpaceBackups::subject(world.space), world.id(world.home()));
                let record = world.replica().record::<SpaceBackups>(subject, home);
                record.filter(|record| record.served >= request)
            });
            if let Some(failure) = record.await.failure {
                self.story.add(format_args!("the backup has failed: {}", failure.cause));
                self.pass(BACKUP_RETRY_DELAY).await;
                continue;
            }
            let (keeper, _) = self.wait_for_keeper().await;
            self.oracle.lock().kept(self.space.uuid());
            self.spread().await;
            return keeper;
        }
        panic!("the space cannot be backed up");
    }

    /// Recovers the space on the keeper of its newest backup, and returns that server.
    pub(crate) async fn request_to_continue(&self) -> usize {
        let snapshot = catalogue::latest(self.replica(), self.space).unwrap().reference;
        let keeper = keeper_of(&snapshot).unwrap();
        let (placement, number) = (self.doc().next_placement(keeper), self.number(keeper));
        self.oracle.lock().recovered(self.space.uuid(), placement.term);
        self.request(&format!("to continue on {}", NAMES[number]), move |edit| {
            edit.set(Space::placement, placement);
            Space::recover_volumes(edit, placement, Some(Source::Snapshot(snapshot)));
        })
        .await;
        number
    }
}
