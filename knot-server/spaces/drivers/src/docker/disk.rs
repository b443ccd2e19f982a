//! Measures volumes, systems and the free room of the engine.
//!
//! Engines count the holes of sparse files, and do not reveal their free room. So the agent's program measures, in a
//! scratch container.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use bollard::models::{ContainerSummary, Mount, MountType};
use futures_util::future::BoxFuture;
use knot_core::agent::{DISK_USAGE, excerpt};
use knot_engine::{Capacity, Disk, Error, instance::CLUSTER};
use parking_lot::Mutex;
use tokio::{task::spawn_blocking, time::Instant};
use uuid::Uuid;

use super::{
    Docker, empty,
    engine::{Client, EngineResult, Entry, failure::refusal},
    labels::SYSTEM,
    names::SystemName,
    scratch::bare,
    system::hold,
    volume,
};

/// How long a measurement may take.
const TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// How long a [`Gauge`] is valid.
const GAUGE_LIFETIME: Duration = Duration::from_secs(5 * 60);
/// How much of a measurement's output is read, in bytes.
const MAX_OUTPUT: usize = 1 << 10;
/// The mount point of the measured directory.
const MEASURED: &str = "/measured";

/// The way to know how full the engine is.
#[derive(Clone)]
enum Gauge {
    /// The engine has its data in this directory of the server's machine.
    Directory(PathBuf),
    /// A container has measured this.
    Measured(Capacity),
}

/// The last gauge of a driver, and its time.
#[derive(Default)]
pub(super) struct LastGauge(Mutex<Option<(Gauge, Instant)>>);

impl Disk for Docker {
    fn capacity(&self) -> BoxFuture<'_, Result<Option<Capacity>, Error>> {
        Box::pin(self.ask("measure its disk", move |client| async move {
            let last = self.gauge.0.lock().clone();
            let (gauge, time) = match last.filter(|(_, time)| time.elapsed() < GAUGE_LIFETIME) {
                Some(last) => last,
                None => (self.find_gauge(&client).await?, Instant::now()),
            };
            *self.gauge.0.lock() = Some((gauge.clone(), time));
            Ok(match gauge {
                Gauge::Directory(path) => capacity_at(&path).await,
                Gauge::Measured(capacity) => Some(capacity),
            })
        }))
    }

    fn size_of_volume(&self, id: Uuid) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(self.ask("measure a volume", move |client| async move {
            let mut bytes = size_of_layers(&client, id).await?;
            if let Some(found) = client.volume(&volume::name(self.owner, id)).await? {
                let (files, _) = self.disk_usage(&client, Some(found.mountpoint)).await?;
                bytes = bytes.saturating_add(files);
            }
            for container in self.holders_of(&client, id).await? {
                bytes = bytes.saturating_add(self.size_of_container(&client, &container).await?);
            }
            Ok(bytes)
        }))
    }

    fn has_layers(&self, system: Uuid) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(self.ask("look for a system", move |client| async move {
            Ok(size_of_layers(&client, system).await? > 0)
        }))
    }
}

impl Docker {
    async fn find_gauge(&self, client: &Client) -> EngineResult<Gauge> {
        let (info, machine) = (client.info().await?, rustix::system::uname());
        let is_here = info.name.as_deref() == machine.nodename().to_str().ok();
        if let Some(path) = info.docker_root_dir.filter(|_| is_here).map(PathBuf::from)
            && capacity_at(&path).await.is_some()
        {
            return Ok(Gauge::Directory(path));
        }
        Ok(Gauge::Measured(self.disk_usage(client, None).await?.1))
    }

    /// Returns the containers of a system.
    async fn holders_of(
        &self,
        client: &Client,
        system: Uuid,
    ) -> EngineResult<Vec<ContainerSummary>> {
        let filters = [format!("{CLUSTER}={}", self.owner.cluster), format!("{SYSTEM}={system}")];
        let mut all = client.list(&filters).await?;
        all.retain(|one| {
            SystemName::among(one.names.as_ref()).is_some_and(|name| name.id == system)
        });
        Ok(all)
    }

    async fn size_of_container(
        &self,
        client: &Client,
        container: &ContainerSummary,
    ) -> EngineResult<u64> {
        let id = container.id.as_deref().unwrap_or_default();
        let Some(details) = client.inspect(id).await? else { return Ok(0) };
        let upper = details.graph_driver.and_then(|mut driver| driver.data.remove("UpperDir"));
        // SELinux keeps a container from reading the files of another one.
        let is_readable = !self.machine(client).await.has_selinux;
        Ok(match upper.filter(|_| is_readable) {
            Some(directory) => self.disk_usage(client, Some(directory)).await?.0,
            None => client.layer_size(id).await?,
        })
    }

    /// Returns the size of a directory on the engine's machine, and the capacity of its disk. Without a directory,
    /// that is the disk of containers.
    async fn disk_usage(
        &self,
        client: &Client,
        directory: Option<String>,
    ) -> EngineResult<(u64, Capacity)> {
        // The mount of a volume would prevent its removal, or create it again afterwards.
        let bind = directory.map(|source| Mount {
            typ: Some(MountType::BIND),
            source: Some(source),
            target: Some(MEASURED.to_owned()),
            read_only: Some(true),
            ..Mount::default()
        });
        let command = ["/agent", DISK_USAGE, if bind.is_some() { MEASURED } else { "/agent" }];
        let container = bare(&empty::ensure(client).await?, &command, Vec::from_iter(bind));
        let scratch = self.create_scratch(client, &container).await?;
        let run = async {
            let agent = Entry::file("agent", 0o755, self.agent_for(client));
            client.unpack(&scratch.name, "/", &[agent]).await?;
            client.run(&scratch.name, TIMEOUT).await?;
            client.output(&scratch.name, MAX_OUTPUT).await
        };
        let output = run.await;
        scratch.remove(client).await;
        let output = output?;
        let [files, used, free]: [u64; 3] =
            serde_json::from_slice(&output).map_err(|_| refusal(&excerpt(&output)))?;
        Ok((files, Capacity::new(used, free)))
    }
}

/// Returns the size of the layers that release 0.2 has put on the image that a system began with.
async fn size_of_layers(client: &Client, system: Uuid) -> EngineResult<u64> {
    let Some(top) = client.find_image(&hold::name_of_layers(system)).await? else { return Ok(0) };
    let base = client.find_image(&hold::name(system)).await?.and_then(|image| image.size);
    Ok(u64::try_from(top.size.unwrap_or(0).saturating_sub(base.unwrap_or(0))).unwrap_or(0))
}

/// Returns the capacity of a file system of this machine. Without a free inode, it is full.
async fn capacity_at(path: &Path) -> Option<Capacity> {
    let path = path.to_owned();
    let disk = spawn_blocking(move || rustix::fs::statvfs(path)).await.ok()?.ok()?;
    let free = if disk.f_files > 0 && disk.f_favail == 0 { 0 } else { disk.f_bavail };
    let [used, free] = [disk.f_blocks.saturating_sub(disk.f_bfree), free]
        .map(|blocks| blocks.saturating_mul(disk.f_frsize));
    (disk.f_blocks > 0).then_some(Capacity::new(used, free))
}
