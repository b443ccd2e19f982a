//! Empties a volume of services that have stopped, while their space runs. The old files become a dropped volume.
//!
//! Usually the volume's document just gets another volume on the engine. But root has the volume in `/.volumes`, and no
//! engine changes the mounts of a running container. So there, the old files are copied, and the volume keeps its id.
//! While its files are deleted, its document leads to a complete substitute. So no start after a crash gets a part of them.
//! The space is paused for the last round of the copy and for the deletion, so that each write is in one of the volumes.
//!
//! A crash of the home ends the pause. So the home then repeats all steps, with the files that are left or new.

mod pause;

use futures_util::FutureExt as _;
use knot_core::{
    agent::files::{Item, Problem, Stamp},
    model::{Tree, Volume},
    replica::{Doc, EditError},
};
use knot_engine::{Mount, Services, VolumeSpec};
use knot_facts::{failure::Failure, volumes::engine_id};
use tokio::sync::RwLockReadGuard;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::pause::while_paused;
use super::{
    Files, Storage, shorten,
    storage::Location,
    volumes::{self, aside, spares},
};

/// The emptying of one volume. Only the space's worker may carry it out.
#[derive(Clone, Copy)]
pub(crate) struct Emptying<'a> {
    pub(crate) storage: &'a Storage<'a>,
    pub(crate) volume: &'a Doc<Volume>,
}

/// An emptying in place, after the first round of its copy.
pub(crate) struct Prepared<'a> {
    emptying: Emptying<'a>,
    /// Two helpers, because each serves one stream at a time.
    from: Files,
    to: Files,
    own: VolumeSpec,
    copy: VolumeSpec,
    substitute: VolumeSpec,
    /// The stamps of the files that the copy has.
    known: Vec<Stamp>,
    /// Whether an interrupted emptying may have deleted files.
    is_resumed: bool,
    _spares: RwLockReadGuard<'a, ()>,
}

/// An emptying has failed.
pub(crate) enum Error {
    /// The volume has all its files.
    Unchanged(Failure),
    /// The volume has a part of its files, so no service may use it. A dropped volume has all of them.
    Partial(Failure),
    /// The emptying is still [interrupted](Emptying::is_interrupted).
    Unrecorded(EditError),
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        Self::Unchanged(failure)
    }
}

impl<'a> Emptying<'a> {
    /// Empties a volume that the space's container does not have. Returns the name of the volume with the old files.
    pub(crate) async fn replace(self) -> Result<Option<String>, Failure> {
        let Storage { context, space, driver, .. } = self.storage;
        let (old, fresh) = (self.current(), self.spec(Uuid::new_v4()));
        let _spares = spares::note(context, self.volume.id(), &[fresh.id]).await?;
        driver.ensure_volume(&fresh).await?;
        Ok(aside::replace(context, space, self.volume, old.id, fresh.id, aside::OLD).await?)
    }

    /// Begins to empty a volume that the container has. It will get the files that these images have at these paths, as
    /// a new one would.
    pub(crate) async fn prepare(
        self,
        engine: &dyn Services,
        images: &[(&str, &str)],
    ) -> Result<Prepared<'a>, Failure> {
        let (Storage { context, .. }, substitute) = (self.storage, self.spec(Uuid::new_v4()));
        spares::note_substitute(context, self.volume.id(), substitute.id).await?;
        self.begin(self.current(), substitute, engine, images).await
    }

    /// Returns whether the volume still leads to its substitute, while the container has the id `mounted`.
    pub(crate) fn is_interrupted(self, mounted: Uuid) -> bool {
        let (status, current) =
            (volumes::status(self.storage.context, self.volume.id()), self.current());
        current.id != mounted && status.substitute == Some(current.id.to_string())
    }

    /// Completes an [interrupted](Self::is_interrupted) emptying. Do not cancel it.
    pub(crate) async fn resume(self, engine: &dyn Services, mounted: Uuid) -> Result<(), Error> {
        let Storage { context, driver, .. } = self.storage;
        // The record may be older than the document, and a helper may still be deleting.
        self.lead_to(self.current().id).await.map_err(Error::Unrecorded)?;
        context.helpers.remove_unused(&**driver).await;
        match self.begin(self.spec(mounted), self.current(), engine, &[]).await {
            Ok(prepared) => Prepared { is_resumed: true, ..prepared }.finish().await.map(drop),
            Err(failure) => Err(self.give_up(mounted, failure, true).await),
        }
    }

    async fn begin(
        self,
        own: VolumeSpec,
        substitute: VolumeSpec,
        engine: &dyn Services,
        images: &[(&str, &str)],
    ) -> Result<Prepared<'a>, Failure> {
        let (Storage { context, .. }, copy) = (self.storage, self.spec(Uuid::new_v4()));
        let _spares =
            spares::note(context, self.volume.id(), &[own.id, copy.id, substitute.id]).await?;
        for (image, path) in images {
            let mount = Mount { volume: substitute.clone(), path: (*path).to_owned() };
            engine.fill_volumes(image, &[mount]).await?;
        }
        let (from, to) =
            tokio::try_join!(self.open([&own, &substitute]), self.open([&copy, &own]))?;
        let (known, is_resumed) = (Vec::new(), false);
        let prepared = Prepared {
            emptying: self,
            from,
            to,
            own,
            copy,
            substitute,
            known,
            is_resumed,
            _spares,
        };
        let round = prepared.transfer(&prepared.own, &prepared.copy, &[], false).await;
        let (known, inexact) = round.map_err(not_copied)?;
        // Otherwise the last round must meet the problem again.
        Ok(if inexact.is_empty() { Prepared { known, ..prepared } } else { prepared })
    }

    /// Ends an emptying in place. Even then, the document must lead to the volume that the container has.
    async fn give_up(self, own: Uuid, Failure(why): Failure, is_partial: bool) -> Error {
        let name = &self.volume.name;
        match self.lead_to(own).await {
            Err(error) => Error::Unrecorded(error),
            Ok(()) if is_partial => {
                Error::Partial(Failure(format!("the volume {name} is only partly emptied: {why}")))
            }
            Ok(()) => Error::Unchanged(Failure(why)),
        }
    }

    async fn lead_to(self, engine: Uuid) -> Result<(), EditError> {
        let Storage { context, space, .. } = self.storage;
        aside::lead_to(context, space, self.volume.id(), engine).await
    }

    /// Starts a helper with these volumes.
    async fn open(self, volumes: [&VolumeSpec; 2]) -> Result<Files, Failure> {
        let trees = volumes.map(|one| (tree(one), Location::Volume(one.clone())));
        let reservation = self.storage.context.helpers.reserve(Some(self.storage.space.id()));
        Ok(Files::new(self.storage, reservation, trees.into(), Vec::new()).boxed().await?)
    }

    fn current(self) -> VolumeSpec {
        self.spec(engine_id(self.volume.id(), self.volume, Some(&self.storage.space)))
    }

    fn spec(self, id: Uuid) -> VolumeSpec {
        volumes::spec(self.volume, id)
    }
}

impl Prepared<'_> {
    /// Empties the volume, and returns the name of the one with the old files. Do not cancel it: programs would continue,
    /// and write to files that no document leads to.
    pub(crate) async fn finish(self) -> Result<Option<String>, Error> {
        let Storage { space, driver, .. } = self.emptying.storage;
        let (thaw, mut is_partial) = (CancellationToken::new(), self.is_resumed);
        let _thaw = thaw.clone().drop_guard();
        let pause = || driver.pause(space.id().uuid(), thaw.clone());
        let result = while_paused(pause, self.exchange(&mut is_partial)).await;
        // After a failure, a helper may be deleting until it is removed.
        if result.is_ok() {
            thaw.cancel();
        }
        tokio::join!(self.from.close(), self.to.close());
        match result {
            Ok(aside) => Ok(aside),
            Err(failure) => Err(self.emptying.give_up(self.own.id, failure, is_partial).await),
        }
    }

    /// Completes the copy, and gives the volume the files of its substitute. Sets `is_partial` before it deletes any.
    async fn exchange(&self, is_partial: &mut bool) -> Result<Option<String>, Failure> {
        let Self { emptying, own, copy, substitute, .. } = self;
        let Storage { context, space, .. } = emptying.storage;
        let (_, inexact) = self.transfer(own, copy, &self.known, true).await.map_err(not_copied)?;
        if let Some(problem) = inexact.first() {
            return Err(not_copied(Failure(shorten(&problem.to_string()))));
        }
        let word = if self.is_resumed { aside::REST } else { aside::OLD };
        let aside =
            aside::replace(context, space, emptying.volume, copy.id, substitute.id, word).await?;
        *is_partial = true;
        self.transfer(substitute, own, &[], true).await?;
        emptying.lead_to(own.id).await?;
        Ok(aside)
    }

    /// Makes one volume equal to another. It already has the files with the `known` stamps. Returns the stamps of the
    /// files that have arrived, and the first files whose metadata is not exact.
    async fn transfer(
        &self,
        from: &VolumeSpec,
        to: &VolumeSpec,
        known: &[Stamp],
        last: bool,
    ) -> Result<(Vec<Stamp>, Vec<Problem>), Failure> {
        let (reader, name) =
            (self.from.read(&tree(from), known).await?, Tree::Volume(from.name.clone()));
        let mut writer = self.to.write(&tree(to)).await?;
        let sent = writer.pass_on(&name, reader, last, |_: &Item| ()).await?;
        Ok((sent.stamps, writer.finish().await?))
    }
}

fn not_copied(Failure(why): Failure) -> Failure {
    Failure(format!("the old files cannot be copied: {why}; delete them in a terminal instead"))
}

fn tree(volume: &VolumeSpec) -> Tree {
    Tree::Volume(volume.id.to_string())
}
