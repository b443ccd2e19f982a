//! Empties a volume of services that have stopped, while their space runs. The old files become a dropped volume.
//!
//! Usually the volume's document just gets another volume on the engine. But root has the volume in `/.volumes`, and no
//! engine changes the mounts of a running container. So there, the old files are copied, and the volume keeps its id.
//! While its files are deleted, its document leads to a complete substitute. So no interruption leaves a part of them.

use futures_util::FutureExt as _;
use knot_core::{
    agent::files::{Item, Problem},
    model::{Tree, Volume},
    replica::Doc,
};
use knot_engine::{Mount, Services, VolumeSpec};
use knot_facts::{failure::Failure, volumes::engine_id};
use uuid::Uuid;

use super::{
    Files, Items as _, Storage, shorten,
    storage::Location,
    volumes::{self, aside, spares},
};

/// The emptying of one volume. Only the space's worker may carry it out.
pub(crate) struct Emptying<'a> {
    pub(crate) storage: &'a Storage<'a>,
    pub(crate) volume: Doc<Volume>,
    /// The name of the volume with the old files, as soon as that exists.
    pub(crate) aside: Option<String>,
}

impl Emptying<'_> {
    /// Empties a volume that the space's container does not have.
    pub(crate) async fn replace(&mut self) -> Result<(), Failure> {
        let (old, fresh) = (self.current(), self.spec(Uuid::new_v4()));
        let _guard = spares::note(self.storage.context, self.volume.id(), &[fresh.id]).await?;
        self.storage.driver.ensure_volume(&fresh).await?;
        self.set_aside(old.id, fresh.id).await
    }

    /// Empties a volume that the space's container has. It gets the files that these images have at these paths, as
    /// a new volume would.
    pub(crate) async fn clear(
        &mut self,
        engine: &dyn Services,
        images: &[(&str, &str)],
    ) -> Result<(), Failure> {
        let Storage { context, space, .. } = self.storage;
        let [copy, fresh] = [Uuid::new_v4(), Uuid::new_v4()].map(|id| self.spec(id));
        let own = self.current();
        let _guard = spares::note(context, self.volume.id(), &[own.id, copy.id, fresh.id]).await?;
        for (image, path) in images {
            let mount = Mount { volume: fresh.clone(), path: (*path).to_owned() };
            engine.fill_volumes(image, &[mount]).await?;
        }
        // A helper serves one stream at a time.
        let (from, to) = tokio::try_join!(self.open([&own, &fresh]), self.open([&copy, &own]))?;
        let failed = |why| {
            Failure(format!(
                "the old files cannot be copied: {why}; delete them in a terminal instead"
            ))
        };
        let inexact =
            transfer((&from, &own), (&to, &copy)).await.map_err(|Failure(why)| failed(why))?;
        if let Some(problem) = inexact.first() {
            return Err(failed(shorten(&problem.to_string())));
        }
        self.set_aside(copy.id, fresh.id).await?;
        transfer((&from, &fresh), (&to, &own)).await?;
        aside::lead_to(context, space, self.volume.id(), own.id).await?;
        tokio::join!(from.close(), to.close());
        Ok(())
    }

    /// Starts a helper with these volumes.
    async fn open(&self, volumes: [&VolumeSpec; 2]) -> Result<Files, Failure> {
        let trees = volumes.map(|one| (tree(one), Location::Volume(one.clone())));
        let reservation = self.storage.context.helpers.reserve(Some(self.storage.space.id()));
        Ok(Files::new(self.storage, reservation, trees.into(), Vec::new()).boxed().await?)
    }

    fn current(&self) -> VolumeSpec {
        self.spec(engine_id(self.volume.id(), &self.volume, Some(&self.storage.space)))
    }

    fn spec(&self, id: Uuid) -> VolumeSpec {
        volumes::spec(&self.volume, id)
    }

    async fn set_aside(&mut self, old: Uuid, new: Uuid) -> Result<(), Failure> {
        let Storage { context, space, .. } = self.storage;
        self.aside = aside::replace(context, space, &self.volume, old, new).await?;
        Ok(())
    }
}

fn tree(volume: &VolumeSpec) -> Tree {
    Tree::Volume(volume.id.to_string())
}

/// Makes one volume equal to another. Returns the first files whose owners or attributes differ.
async fn transfer(
    (from, source): (&Files, &VolumeSpec),
    (to, target): (&Files, &VolumeSpec),
) -> Result<Vec<Problem>, Failure> {
    let (mut reader, mut writer) =
        (from.read(&tree(source), &[]).await?, to.write(&tree(target)).await?);
    while let Some(item) = reader.next().await? {
        if let Item::Problem(problem) = &item {
            return Err(Failure(shorten(&format!("cannot read {problem}"))));
        }
        writer.send(&item).await?;
    }
    Ok(writer.finish().await?)
}
