//! Gives jobs and helpers the files of a container that need not be able to start.
//!
//! The engine mounts the root. Podman has a request for that. Docker has none, but keeps a root
//! mounted during an export, so the driver begins one and does not read on. Most storage drivers
//! report the path. For the containerd store, `vfs`, `btrfs`, `aufs` and `devicemapper`, knot
//! relies on Docker's layout of its directory; the last three are untested. A job refuses a root
//! that is empty.

use std::time::Duration;

use bollard::models::{ContainerInspectResponse, Mount, MountType};

use crate::docker::{
    Docker,
    agent::Source,
    empty,
    engine::{
        Client, EngineResult, RootHold,
        failure::{is_internal, refusal},
    },
    scratch::bare,
};

/// The size from which an export does not fit into the buffers between the engine and the server, in bytes.
const MIN_EXPORT: usize = 2 << 20;
/// The time before an export that has failed begins once more.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The root of a container, which is mounted on the engine's machine while this exists. It has none of the
/// container's own mounts.
pub(super) struct Root {
    /// The engine's id.
    pub(super) container: String,
    pub(super) mount_points: Vec<String>,
    path: String,
    _hold: RootHold,
}

impl Root {
    /// Returns the mount that shows it in another container.
    pub(super) fn at(&self, target: &str) -> Mount {
        bind(&self.path, target)
    }
}

pub(super) fn bind(source: &str, target: &str) -> Mount {
    let (source, target) = (Some(source.to_owned()), Some(target.to_owned()));
    Mount { typ: Some(MountType::BIND), source, target, ..Mount::default() }
}

impl Docker {
    pub(super) async fn mount_root(&self, client: &Client, container: &str) -> EngineResult<Root> {
        let details =
            client.inspect(container).await?.ok_or_else(|| refusal("its container was removed"))?;
        let id = details.id.clone().unwrap_or_default();
        let (hold, path) = match client.about.is_podman {
            true => client.mount_on_podman(&id).await?,
            false => tokio::try_join!(
                self.hold_on_docker(client, &id),
                self.path_on_docker(client, &id, &details)
            )?,
        };
        let mount_points =
            details.mounts.into_iter().flatten().filter_map(|mount| mount.destination).collect();
        Ok(Root { container: id, mount_points, path, _hold: hold })
    }

    async fn hold_on_docker(&self, client: &Client, id: &str) -> EngineResult<RootHold> {
        // One after the other: with the containerd store, a second export does not wait for the first one's mount.
        let mut hold = match client.stall_export(id, 1).await {
            // A dropped request may have been that first one.
            Err(failure) if is_internal(&failure) => {
                tokio::time::sleep(RETRY_DELAY).await;
                client.stall_export(id, 1).await?
            }
            hold => hold?,
        };
        let sample = client.stall_export(id, MIN_EXPORT).await?;
        // Its programs have deleted almost everything. The agent makes it large enough.
        if sample.is_none() {
            self.install_agent(client, id, "", &Source::Own).await?;
            hold = client.stall_export(id, 1).await?;
        }
        hold.ok_or_else(|| refusal("the engine cannot read the system's files"))
    }

    /// Returns where Docker mounts a root. Only some storage drivers say so.
    async fn path_on_docker(
        &self,
        client: &Client,
        id: &str,
        details: &ContainerInspectResponse,
    ) -> EngineResult<String> {
        let data = details.graph_driver.as_ref().map(|driver| &driver.data);
        if let Some(path) = data.and_then(|data| data.get("MergedDir").or(data.get("Mountpoint"))) {
            return Ok(path.clone());
        }
        let info = client.info().await?;
        let (top, driver) =
            (info.docker_root_dir.unwrap_or_default(), info.driver.unwrap_or_default());
        if info
            .driver_status
            .iter()
            .flatten()
            .flatten()
            .any(|value| value == "io.containerd.snapshotter.v1")
        {
            return Ok(format!("{top}/rootfs/{driver}/{id}"));
        }
        let (before, after) = match driver.as_str() {
            "vfs" => ("dir", ""),
            "btrfs" => ("subvolumes", ""),
            "aufs" => ("mnt", ""),
            "devicemapper" => ("mnt", "/rootfs"),
            _ => {
                return Err(refusal(&format!(
                    "knot cannot find files in Docker's storage driver `{driver}`; use overlay2"
                )));
            }
        };
        let record = bind(&format!("{top}/image/{driver}/layerdb/mounts/{id}"), "/layer");
        let container = bare(&empty::ensure(client).await?, &["/nothing"], vec![record]);
        let scratch = self.create_scratch(client, &container).await?;
        let layer = client.text(&scratch.name, "/layer/mount-id").await;
        scratch.remove(client).await;
        match layer?.trim() {
            // Without it, the path would lead to the files of all containers.
            "" => Err(refusal("the engine has no record of the system's files")),
            layer => Ok(format!("{top}/{driver}/{before}/{layer}{after}")),
        }
    }
}
