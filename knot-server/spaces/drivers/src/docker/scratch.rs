//! Scratch containers, which run no program of their image. Only through a container does an engine give access
//! to the files of an image or a volume.

use std::{collections::HashSet, sync::Arc};

use bollard::models::{Mount, MountType, MountVolumeOptions};
use parking_lot::Mutex;
use tracing::warn;
use uuid::Uuid;

use super::{
    Docker,
    container::{Container, Program, Role},
    engine::{Client, EngineResult, Flavour},
    names::scratch_name,
};

/// The names of the scratch containers that a driver is using. Its others are left over from a dropped
/// start or a killed server.
#[derive(Clone, Default)]
pub(super) struct InUse(Arc<Mutex<HashSet<String>>>);

impl InUse {
    pub(super) fn contains(&self, name: &str) -> bool {
        self.0.lock().contains(name)
    }
}

/// A scratch container. If it is dropped without [`Scratch::remove`], the sweep removes it.
pub(super) struct Scratch {
    pub(super) name: String,
    in_use: InUse,
}

impl Docker {
    /// Creates a container of an image. Each volume is mounted at [`Scratch::path_of`] its name.
    pub(super) async fn scratch(
        &self,
        client: &Client,
        image: &str,
        volumes: &[String],
    ) -> EngineResult<Scratch> {
        let mounts = volumes.iter().map(|name| mount_as_is(name.clone(), &Scratch::path_of(name)));
        self.create_scratch(client, &bare(image, &["/.knot/nothing"], mounts.collect())).await
    }

    /// Gives those volumes that are empty the image's files at their mount points.
    pub(super) async fn fill(
        &self,
        client: &Client,
        image: &str,
        mounts: Vec<Mount>,
    ) -> EngineResult<()> {
        let program = format!("/.knot-{}", Uuid::new_v4());
        let container = bare(image, &[&program], mounts);
        let scratch = self.create_scratch(client, &container).await?;
        // Docker fills a volume when it creates the container. Podman does so at a start, also at this one,
        // which fails because no image has that program.
        if client.flavour == Flavour::Podman {
            client.start(&scratch.name).await.ok();
        }
        scratch.remove(client).await;
        Ok(())
    }

    /// Creates a container that has [`Role::Scratch`], or that becomes a system once it is complete.
    pub(super) async fn create_scratch(
        &self,
        client: &Client,
        container: &Container<'_>,
    ) -> EngineResult<Scratch> {
        let scratch = Scratch { name: scratch_name(), in_use: self.scratches.clone() };
        self.scratches.0.lock().insert(scratch.name.clone());
        container.create(client, self.owner, &scratch.name).await?;
        Ok(scratch)
    }
}

impl Scratch {
    /// Returns where a volume is mounted. It hides nothing of the image there.
    pub(super) fn path_of(volume: &str) -> String {
        format!("/.knot/{volume}")
    }

    pub(super) async fn remove(self, client: &Client) {
        if let Err(failure) = client.remove(&self.name).await {
            warn!(container = self.name, %failure, "removing a scratch container failed");
        }
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        self.in_use.0.lock().remove(&self.name);
    }
}

/// Returns a scratch container that runs a command as root.
pub(super) fn bare(image: &str, command: &[&str], mounts: Vec<Mount>) -> Container<'static> {
    Container::new(Role::Scratch, image, Program::as_root(command), mounts)
}

/// Returns a mount of a volume that gets no files from the image.
pub(super) fn mount_as_is(volume: String, path: &str) -> Mount {
    Mount {
        typ: Some(MountType::VOLUME),
        source: Some(volume),
        target: Some(path.to_owned()),
        volume_options: Some(MountVolumeOptions { no_copy: Some(true), ..Default::default() }),
        ..Mount::default()
    }
}
