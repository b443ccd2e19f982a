//! Empties a volume of services that have stopped, while their space runs. The old files become a dropped volume.
//!
//! Usually the volume's document just gets another volume on the engine. But root has the volume in `/.volumes`, and no
//! engine changes the mounts of a running container. So there, the old files are copied, and the volume keeps its id.
//! While its files are deleted, its document leads to a complete substitute. So no interruption leaves a part of them.

use std::{mem::take, sync::Arc, time::Duration};

use knot_core::{
    agent::files::Item,
    model::{Tree, Volume},
    replica::Doc,
};
use knot_engine::{Driver, Mount, Services, VolumeSpec};
use knot_facts::{failure::Failure, volumes::engine_id};
use tokio::time::sleep;
use uuid::Uuid;

use super::{
    Files, Items as _, Storage, shorten,
    storage::Location,
    volumes::{self, OTHER_VOLUMES, aside},
};

/// How often to try to remove a spare volume. A helper or a stopping space can still have it.
const MAX_REMOVALS: usize = 300;
/// The time between two attempts.
const REMOVAL_INTERVAL: Duration = Duration::from_secs(1);

/// The emptying of one volume. Only the space's worker may carry it out.
pub(crate) struct Emptying<'a> {
    pub(crate) storage: &'a Storage<'a>,
    pub(crate) volume: Doc<Volume>,
    /// The name of the volume with the old files, as soon as that exists.
    pub(crate) aside: Option<String>,
}

/// Volumes on an engine to which no document leads. They are removed in the background when this is dropped.
struct Spare {
    driver: Arc<dyn Driver>,
    ids: Vec<Uuid>,
}

impl Emptying<'_> {
    /// Empties a volume that the space's container does not have.
    pub(crate) async fn replace(&mut self) -> Result<(), Failure> {
        let (old, fresh) = (self.current(), self.spec(Uuid::new_v4()));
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
        let Storage { context, space, driver, .. } = self.storage;
        let [copy, fresh] = [Uuid::new_v4(), Uuid::new_v4()].map(|id| self.spec(id));
        let (own, mut spare) =
            (self.current(), Spare { driver: Arc::clone(driver), ids: vec![copy.id, fresh.id] });
        for (image, path) in images {
            let mount = Mount { volume: fresh.clone(), path: (*path).to_owned() };
            engine.fill_volumes(image, &[mount]).await?;
        }
        let trees = [&own, &copy, &fresh].map(|one| (tree(one), Location::Volume(one.clone())));
        let reservation = context.helpers.reserve(Some(space.id()));
        let files = Files::new(self.storage, reservation, trees.into(), Vec::new()).await?;
        transfer(&files, &own, &copy).await.map_err(|Failure(why)| {
            Failure(format!(
                "the old files cannot be copied: {why}; free disk space, or delete them yourself"
            ))
        })?;

        // A commit that is cancelled can still succeed, so nothing is spare during one.
        spare.ids.clear();
        self.set_aside(copy.id, fresh.id).await?;
        spare.ids.push(own.id);
        transfer(&files, &fresh, &own).await.map_err(|Failure(why)| {
            Failure(format!("{why}; restart the space, to see the new files in {OTHER_VOLUMES}"))
        })?;
        spare.ids.clear();
        aside::lead_to(context, space, self.volume.id(), own.id).await?;
        spare.ids.push(fresh.id);
        files.close().await;
        Ok(())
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

/// Makes one volume equal to another.
async fn transfer(files: &Files, from: &VolumeSpec, to: &VolumeSpec) -> Result<(), Failure> {
    let (mut reader, mut writer) =
        (files.read(&tree(from), &[]).await?, files.write(&tree(to)).await?);
    while let Some(item) = reader.next().await? {
        if let Item::Problem(problem) = &item {
            return Err(Failure(shorten(&format!("cannot read {problem}"))));
        }
        writer.send(&item).await?;
    }
    for problem in writer.finish().await? {
        tracing::warn!(volume = %to.id, %problem, "a file has lost its owner or attributes");
    }
    Ok(())
}

impl Drop for Spare {
    fn drop(&mut self) {
        for id in take(&mut self.ids) {
            let driver = Arc::clone(&self.driver);
            tokio::spawn(async move {
                for _ in 0..MAX_REMOVALS {
                    if driver.remove_volume(id).await.is_ok() {
                        return;
                    }
                    sleep(REMOVAL_INTERVAL).await;
                }
                tracing::warn!(volume = %id, "removing a spare volume failed; `knot-server doctor` lists it");
            });
        }
    }
}
