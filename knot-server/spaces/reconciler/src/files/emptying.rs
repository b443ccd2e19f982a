//! Empties a volume of services that have stopped, while their space runs. The old files become a dropped volume.
//!
//! Usually the volume's document just gets another volume on the engine. But root has the volume in `/.volumes`, and no
//! engine changes the mounts of a running container. So there, the old files are copied, and the volume keeps its id.
//! While its files are deleted, its document leads to a complete substitute. So no interruption leaves a part of them.
//! The space is paused for the last round of the copy and for the deletion, so that each write is in one of the volumes.

use futures_util::FutureExt as _;
use knot_core::{
    agent::files::{Item, Stamp},
    model::{Tree, Volume},
    replica::Doc,
};
use knot_engine::{Mount, Services, VolumeSpec};
use knot_facts::{failure::Failure, volumes::engine_id};
use tokio::sync::RwLockReadGuard;
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

use super::{
    Files, Items as _, Storage, shorten,
    storage::Location,
    volumes::{self, aside, spares},
};

/// The emptying of one volume. Only the space's worker may carry it out.
#[derive(Clone, Copy)]
pub(crate) struct Emptying<'a> {
    pub(crate) storage: &'a Storage<'a>,
    pub(crate) volume: &'a Doc<Volume>,
}

/// A volume whose document leads to its substitute.
pub(crate) struct Substituted<'a> {
    emptying: Emptying<'a>,
    helpers: Helpers,
    own: VolumeSpec,
    fresh: VolumeSpec,
    pause: DropGuard,
    _spares: RwLockReadGuard<'a, ()>,
}

/// Two helpers, because each serves one stream at a time.
struct Helpers {
    from: Files,
    to: Files,
}

/// The result of a round of a copy.
#[derive(Default)]
struct Round {
    /// The stamps of the files that have arrived.
    stamps: Vec<Stamp>,
    /// The first file that is missing or differs.
    problem: Option<String>,
}

impl<'a> Emptying<'a> {
    /// Empties a volume that the space's container does not have. Returns the name of the volume with the old files.
    pub(crate) async fn replace(self) -> Result<Option<String>, Failure> {
        let Storage { context, space, driver, .. } = self.storage;
        let fresh = self.spec(Uuid::new_v4());
        let _spares = spares::note(context, self.volume.id(), &[fresh.id]).await?;
        driver.ensure_volume(&fresh).await?;
        Ok(aside::replace(context, space, self.volume, self.current().id, fresh.id).await?)
    }

    /// Like [`Self::replace`], if the container has the volume. The caller must [finish](Substituted::finish) that. The
    /// volume gets the files that these images have at these paths, as a new one would.
    pub(crate) async fn substitute(
        self,
        engine: &dyn Services,
        images: &[(&str, &str)],
    ) -> Result<(Option<String>, Substituted<'a>), Failure> {
        let Storage { context, space, driver, .. } = self.storage;
        let [copy, fresh] = [Uuid::new_v4(), Uuid::new_v4()].map(|id| self.spec(id));
        let own = self.current();
        let spares = spares::note(context, self.volume.id(), &[own.id, copy.id, fresh.id]).await?;
        for (image, path) in images {
            let mount = Mount { volume: fresh.clone(), path: (*path).to_owned() };
            engine.fill_volumes(image, &[mount]).await?;
        }
        let (from, to) = tokio::try_join!(self.open([&own, &fresh]), self.open([&copy, &own]))?;
        let (helpers, thaw) = (Helpers { from, to }, CancellationToken::new());
        let failed = |Failure(why)| {
            Failure(format!(
                "the old files cannot be copied: {why}; delete them in a terminal instead"
            ))
        };
        let first = helpers.transfer(&own, &copy, &[]).await.map_err(failed)?;
        let pause = thaw.clone().drop_guard();
        if driver.can_pause() {
            driver.pause(space.id().uuid(), thaw).await?;
        }
        let last = helpers.transfer(&own, &copy, &first.stamps).await.map_err(failed)?;
        if let Some(problem) = last.problem {
            return Err(failed(Failure(problem)));
        }
        let aside = aside::replace(context, space, self.volume, copy.id, fresh.id).await?;
        Ok((aside, Substituted { emptying: self, helpers, own, fresh, pause, _spares: spares }))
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

impl Substituted<'_> {
    /// Gives the mounted volume the files of its substitute, and its document back.
    pub(crate) async fn finish(self) -> Result<(), Failure> {
        let Storage { context, space, .. } = self.emptying.storage;
        self.helpers.transfer(&self.fresh, &self.own, &[]).await?;
        aside::lead_to(context, space, self.emptying.volume.id(), self.own.id).await?;
        drop(self.pause);
        tokio::join!(self.helpers.from.close(), self.helpers.to.close());
        Ok(())
    }
}

impl Helpers {
    /// Makes one volume equal to another. It already has the files with the `known` stamps.
    async fn transfer(
        &self,
        from: &VolumeSpec,
        to: &VolumeSpec,
        known: &[Stamp],
    ) -> Result<Round, Failure> {
        let mut reader = self.from.read(&tree(from), known).await?;
        let (mut writer, mut round) = (self.to.write(&tree(to)).await?, Round::default());
        while let Some(item) = reader.next().await? {
            match &item {
                Item::Entry(entry) | Item::Unchanged(entry) => round.stamps.extend(entry.stamp()),
                Item::Problem(problem) => {
                    // It may be about the last file.
                    round.stamps.pop();
                    round.problem.get_or_insert_with(|| shorten(&problem.to_string()));
                }
                _ => {}
            }
            writer.send(&item).await?;
        }
        if let Some(problem) = writer.finish().await?.first() {
            // A further round must meet it again.
            round = Round { stamps: Vec::new(), problem: Some(shorten(&problem.to_string())) };
        }
        Ok(round)
    }
}

fn tree(volume: &VolumeSpec) -> Tree {
    Tree::Volume(volume.id.to_string())
}
