//! Scratch containers, which run no program of their image. Only through a container does an engine give access
//! to the files of an image or a volume.

use std::{collections::HashSet, sync::Arc};

use bollard::{
    models::{ContainerCreateBody, HostConfig, Mount, MountType, MountVolumeOptions},
    query_parameters::CreateContainerOptionsBuilder,
};
use knot_reconciler::drivers::{Owner, instance::CLUSTER};
use parking_lot::Mutex;
use tracing::warn;
use uuid::Uuid;

use super::{
    OPERATION_TIMEOUT, failure::with_timeout, flavour::Client, protocol::EngineResult, stop::remove,
};

/// Label of a scratch container, with the id of the server that created it.
pub(super) const SCRATCH: &str = "knot.scratch";
/// The beginning of its name.
pub(super) const PREFIX: &str = "knot-scratch-";

/// The names of the scratch containers that a driver is using. Its others are left over from a dropped
/// start or a killed server.
#[derive(Clone, Default)]
pub(super) struct InUse(Arc<Mutex<HashSet<String>>>);

impl InUse {
    pub(super) fn contains(&self, name: &str) -> bool {
        self.0.lock().contains(name)
    }
}

/// A scratch container. If it is dropped without [`Scratch::remove`], the driver removes it later.
pub(super) struct Scratch {
    pub(super) name: String,
    in_use: InUse,
}

impl Scratch {
    /// Creates a container of an image. Each volume is mounted at [`Scratch::path_of`] its name.
    pub(super) async fn create(
        client: &Client,
        owner: Owner,
        in_use: &InUse,
        image: &str,
        volumes: &[String],
    ) -> EngineResult<Self> {
        let mounts = volumes.iter().map(|volume| (volume.clone(), Self::path_of(volume)));
        Self::of(client, owner, in_use, bare(image, &["/.knot/nothing"], mounts.collect())).await
    }

    /// Creates a container with any settings.
    pub(super) async fn of(
        client: &Client,
        owner: Owner,
        in_use: &InUse,
        mut body: ContainerCreateBody,
    ) -> EngineResult<Self> {
        let name = format!("{PREFIX}{}", Uuid::new_v4().simple());
        in_use.0.lock().insert(name.clone());
        let scratch = Self { name, in_use: in_use.clone() };
        let labels = [(CLUSTER, owner.cluster), (SCRATCH, owner.home)];
        body.labels
            .get_or_insert_default()
            .extend(labels.map(|(key, id)| (key.to_owned(), id.to_string())));
        let options = CreateContainerOptionsBuilder::new().name(&scratch.name).build();
        with_timeout(OPERATION_TIMEOUT, client.api.create_container(Some(options), body)).await?;
        Ok(scratch)
    }

    /// Returns where a volume is mounted. It hides nothing of the image there.
    pub(super) fn path_of(volume: &str) -> String {
        format!("/.knot/{volume}")
    }

    pub(super) async fn remove(self, client: &Client) {
        if let Err(failure) = remove(client, &self.name).await {
            warn!(container = self.name, %failure, "removing a scratch container failed");
        }
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        self.in_use.0.lock().remove(&self.name);
    }
}

/// Returns the settings of a container without a network, which runs a command as root. Each of its volumes has a
/// name and a mount point.
pub(super) fn bare(
    image: &str,
    command: &[&str],
    volumes: Vec<(String, String)>,
) -> ContainerCreateBody {
    let mount = |(volume, path)| Mount {
        typ: Some(MountType::VOLUME),
        source: Some(volume),
        target: Some(path),
        volume_options: Some(MountVolumeOptions { no_copy: Some(true), ..Default::default() }),
        ..Mount::default()
    };
    ContainerCreateBody {
        image: Some(image.to_owned()),
        entrypoint: Some(command.iter().map(|word| (*word).to_owned()).collect()),
        user: Some("0:0".to_owned()),
        working_dir: Some("/".to_owned()),
        host_config: Some(HostConfig {
            network_mode: Some("none".to_owned()),
            mounts: Some(volumes.into_iter().map(mount).collect()),
            ..HostConfig::default()
        }),
        ..ContainerCreateBody::default()
    }
}
