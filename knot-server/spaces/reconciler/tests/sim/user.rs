//! The actions of the space's owner. Each request writes the fields that the server's rule for it writes.

mod backups;
mod spaces;
mod stopped;

use std::{collections::BTreeMap, fs, path::PathBuf};

use knot_core::{
    model::{DesiredState, Move, MovedVolumes, ObservedState, Space},
    replica::Doc,
    schema::Edit,
};
use knot_engine::State;
use knot_records::{NoticeTopic, SpaceStatus};

use crate::{
    oracle::{Files, read_files},
    story::NAMES,
    world::{SERVERS, World},
};

/// How often a user repeats a request that has failed.
const MAX_ATTEMPTS: usize = 3;

/// Returns files with these names and contents.
pub(crate) fn files(all: &[(&str, &str)]) -> Files {
    all.iter().map(|&(name, text)| (name.to_owned(), text.to_owned())).collect()
}

impl World {
    /// Returns the document of the space, even if it is deleted.
    pub(crate) fn doc(&self) -> Doc<Space> {
        self.replica().get(self.space).or_else(|| self.replica().deleted(self.space)).unwrap()
    }

    pub(crate) fn home(&self) -> usize {
        self.number(self.doc().placement.server)
    }

    /// Returns the home's record of the space.
    pub(crate) fn status(&self) -> SpaceStatus {
        self.replica().record(self.space, self.doc().placement.server).unwrap_or_default()
    }

    /// Returns the notices that users see about the space.
    pub(crate) fn notice(&self) -> String {
        self.status().notice.map(|notice| notice.message).unwrap_or_default()
    }

    /// Returns whether the notice about unused volumes stands for this one.
    pub(crate) fn warns_of_unused(&self, volume: &str) -> bool {
        let (all, subject) = (self.status().notices, format!("volumes/{volume}"));
        all.iter().any(|one| one.topic == NoticeTopic::VolumeHidden && one.subject == subject)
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

    /// Starts the space, and waits until it runs. Returns the cause of a failure.
    pub(crate) async fn try_start(&mut self) -> Result<(), String> {
        self.request_start().await;
        self.until("the outcome of a start", |world| {
            let (space, status) = (world.doc(), world.status());
            let is_current =
                status.generation.term == space.placement.term && status.generation > space.restart;
            match status.state {
                ObservedState::Running if is_current => world.mounts().map(|_| Ok(())),
                ObservedState::Failed if is_current => Some(Err(status.cause.unwrap_or_default())),
                _ => None,
            }
        })
        .await
    }

    /// Starts the space, and waits until it runs. Repeats a start that fails.
    pub(crate) async fn start(&mut self) {
        for _ in 0..MAX_ATTEMPTS {
            match self.try_start().await {
                Ok(()) => return,
                Err(cause) => self.story.add(format_args!("the start has failed: {cause}")),
            }
        }
        panic!("the space does not start");
    }

    /// Lets the next start replace missing volumes by empty ones.
    pub(crate) async fn allow_empty_volumes(&self) {
        let last = self.status().generation;
        self.oracle.lock().chosen(self.space.uuid(), Files::new());
        self.request("empty volumes", move |edit| edit.set(Space::empty_after, last)).await;
    }

    pub(crate) async fn request_restart(&self) {
        let last = self.status().generation;
        self.request("a restart", move |edit| edit.set(Space::restart, last)).await;
    }

    /// Restarts the space, and waits until it runs.
    pub(crate) async fn restart_space(&mut self) {
        self.request_restart().await;
        self.try_start().await.unwrap();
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

    /// Deletes a file in the running space.
    pub(crate) fn delete_file(&self, name: &str) {
        self.story.add(format_args!("the user deletes {name}"));
        let volume = self.engines[self.home()].enter(self.space.uuid()).unwrap();
        fs::remove_file(volume.join(name)).unwrap();
        self.oracle.lock().chosen(self.space.uuid(), read_files(&volume));
    }

    /// Returns the directories of the volumes by their mount points, if the space runs on its home.
    pub(crate) fn mounts(&self) -> Option<BTreeMap<String, PathBuf>> {
        self.engines[self.home()].mounts(self.space.uuid())
    }

    /// Returns the files that programs in the space see, if it runs on its home.
    pub(crate) fn files(&self) -> Option<Files> {
        self.engines[self.home()].enter(self.space.uuid()).map(|volume| read_files(&volume))
    }

    /// Asserts that the space runs with exactly these files.
    #[track_caller]
    pub(crate) fn assert_files(&self, expected: &[(&str, &str)]) {
        assert_eq!(self.files(), Some(files(expected)));
    }

    /// Waits until the space runs with all its files. The engines that are up must then have only one instance of each
    /// space that should run.
    pub(crate) async fn settle(&mut self) {
        self.start().await;
        self.until("the removal of all other instances", |world| {
            let up = SERVERS.into_iter().filter(|server| world.is_up(*server));
            let mut wanted = world.spaces();
            wanted.retain(|id| world.replica().get(*id).unwrap().desired == DesiredState::Running);
            for instance in up.flat_map(|server| world.engines[server].instances()) {
                let at = wanted.iter().position(|id| id.uuid() == instance.labels.space);
                wanted.remove(at.filter(|_| instance.state == State::Running)?);
            }
            (!wanted.contains(&world.space)).then_some(())
        })
        .await;
        let expected = self.oracle.lock().files(self.space.uuid());
        assert_eq!(self.files(), Some(expected));
    }
}
