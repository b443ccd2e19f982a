//! Volumes of Nomad: those of CSI plugins, and host volumes, which are directories on a node.
//!
//! Neither kind has labels. The volume's name contains the id of the cluster that owns it. Its data
//! belongs to the space, and follows the space to its home.
//!
//! Jobs do not ask for sticky volumes, which would forbid a new volume after a restore. Nomad
//! releases a CSI volume's claim some time after its allocation ends. A start registers the volume
//! again, which makes Nomad retry. After a minute, it fails and names the holder.
//!
//! A spare registration protects a volume whose claim Nomad never releases, because its allocation
//! was stopped on a silent node. Only deregistering ends that claim. So knot first registers the
//! same storage under a second id, from which any server can restore the first.

pub(super) mod attachments;
mod claims;
mod registration;

use std::time::Duration;

use knot_core::backoff::Backoff;
use knot_engine::{Owner, Platform, VolumeError, VolumeSpec, error::EngineErrorExt as _};
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::{
    Nomad,
    api::{EngineResult, Failure},
    node::silence,
    prefix,
    values::put,
};

/// The delays between checks of a volume.
const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
/// How long a node may take to report a new host volume.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Nomad's built-in plugin that creates directories.
const MKDIR: &str = "mkdir";

/// What provides a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A directory on a node, created by a plugin there.
    Host,
    /// A CSI plugin, by its id.
    Csi(String),
}

/// A volume of this cluster in Nomad.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Stored {
    /// knot's id of the volume.
    #[serde(skip)]
    pub(super) volume: Uuid,
    /// Nomad's id of the volume.
    #[serde(rename = "ID")]
    pub(super) id: String,
    name: String,
    pub(super) namespace: String,
    /// The node of a host volume.
    #[serde(rename = "NodeID", default)]
    pub(super) node: Option<String>,
    #[serde(default)]
    state: String,
    #[serde(default)]
    pub(super) create_index: u64,
    #[serde(rename = "PluginID", default)]
    plugin: String,
    /// The id of a CSI volume in its storage system.
    #[serde(rename = "ExternalID", default)]
    external_id: String,
    /// Whether Nomad has a spare registration of the volume. The real one may then be missing.
    #[serde(skip)]
    has_spare: bool,
}

/// Where and how to create a host volume.
#[derive(Clone, Copy)]
pub(super) struct Directory<'a> {
    /// The node, unless Nomad must choose it.
    pub(super) node: Option<&'a str>,
    /// Whether every user may write to it, because nothing will give it to the task's user.
    pub(super) is_open: bool,
}

impl Kind {
    /// Returns the kind that the template names, or else a host volume.
    pub(super) fn of(spec: &VolumeSpec) -> Self {
        match spec.kind.as_deref().and_then(|kind| kind.strip_prefix("csi:")) {
            Some(plugin) => Self::Csi(plugin.to_owned()),
            None => Self::Host,
        }
    }

    /// Returns the volume request for a job's group.
    pub(super) fn request(&self, source: &str) -> Value {
        json!({
            "Type": if *self == Self::Host { "host" } else { "csi" },
            "Source": source, "ReadOnly": false,
            "AccessMode": "single-node-writer", "AttachmentMode": "file-system",
        })
    }
}

/// Returns Nomad's name for a volume. It is also the volume's id if a CSI plugin provides it.
pub(super) fn name(owner: Owner, volume: Uuid) -> String {
    format!("{}{volume}", prefix(owner.cluster))
}

impl Nomad {
    /// Returns all volumes of the cluster, or those with one id, oldest first.
    pub(super) async fn volumes(&self, only: Option<Uuid>) -> EngineResult<Vec<Stored>> {
        let prefix = prefix(self.owner.cluster);
        let wanted = only.map_or_else(|| prefix.clone(), |volume| name(self.owner, volume));
        let mut volumes = Vec::new();
        for kind in ["csi", "host"] {
            let query = [("type", kind), ("namespace", "*"), ("prefix", wanted.as_str())];
            let listed: Option<Vec<Stored>> = self.api.get("v1/volumes", &query).await?;
            volumes.extend(listed.into_iter().flatten().filter_map(|stored| {
                let volume = Uuid::try_parse(stored.name.strip_prefix(&prefix)?).ok()?;
                Some(Stored { volume, ..stored })
            }));
        }
        volumes.sort_by_key(|volume| volume.create_index);
        Ok(registration::merge_spares(volumes))
    }

    /// Creates a volume that does not exist. Only a host volume uses `directory`.
    pub(super) async fn create_volume(
        &self,
        namespace: &str,
        spec: &VolumeSpec,
        directory: Option<Directory<'_>>,
    ) -> Result<(), VolumeError> {
        let name = name(self.owner, spec.id);
        let capabilities =
            json!([{ "AccessMode": "single-node-writer", "AttachmentMode": "file-system" }]);
        let mut volume = json!({
            "Name": name, "Namespace": namespace, "RequestedCapabilities": capabilities,
        });
        if let Some(size) = spec.size {
            put(&mut volume, "RequestedCapacityMin", json!(size));
            put(&mut volume, "RequestedCapacityMax", json!(size));
        }
        let (path, body) = match Kind::of(spec) {
            Kind::Csi(plugin) => {
                put(&mut volume, "ID", json!(name));
                put(&mut volume, "PluginID", json!(plugin));
                if let Some(csi) = self.csi.get(&plugin) {
                    csi.add_to_new(&mut volume);
                }
                (format!("v1/volume/csi/{name}/create"), json!({ "Volumes": [volume] }))
            }
            Kind::Host => {
                put(&mut volume, "PluginID", json!(MKDIR));
                put(&mut volume, "NodeID", json!(directory.and_then(|directory| directory.node)));
                if directory.is_some_and(|directory| directory.is_open) {
                    put(&mut volume, "Parameters", json!({ "mode": "0777" }));
                }
                ("v1/volume/host/create".to_owned(), json!({ "Volume": volume }))
            }
        };
        let query = [("namespace", namespace)];
        let Err(failure) = self.api.send::<Value>(Method::PUT, &path, &query, &body).await else {
            return Ok(());
        };
        let failure = match Kind::of(spec) {
            Kind::Csi(plugin) => self.refused_by(&plugin, failure),
            Kind::Host => failure,
        };
        // Another server may have created the volume first.
        match self.volumes(Some(spec.id)).await {
            Ok(found) if !found.is_empty() => Ok(()),
            _ => Err(failure.into_error("create a volume").into()),
        }
    }

    /// Adds the remedy to a failure of a CSI plugin, and removes secrets.
    fn refused_by(&self, plugin: &str, failure: Failure) -> Failure {
        let Failure::Rejected(mut cause) = failure else { return failure };
        self.hide_secrets(&mut cause);
        Failure::Rejected(format!(
            "{cause}; let an admin check the plugin, and `nomad.csi.{plugin}` in this server's \
             configuration"
        ))
    }

    /// Waits until a job can use a volume.
    pub(super) async fn wait_for_volume(&self, stored: &Stored) -> Result<(), VolumeError> {
        if stored.node.is_none() {
            return self.wait_for_release(stored, self.settings.release).await;
        }
        let (begin, mut backoff, mut state) = (Instant::now(), POLL_BACKOFF, stored.state.clone());
        let action = "prepare a volume";
        while state == "pending" {
            if begin.elapsed() > READY_TIMEOUT {
                let cause = format!("its node does not report host volume {}", stored.id);
                return Err(Platform::Nomad.unknown(action, cause).into());
            }
            sleep(backoff.next_delay()).await;
            let path = format!("v1/volume/host/{}", stored.id);
            let now = self.api.get::<Stored>(&path, &[("namespace", &stored.namespace)]).await;
            state = now.map_err(|failure| failure.into_error(action))?.state;
        }
        Ok(())
    }

    /// Removes a volume and its data.
    pub(super) async fn delete_volume(&self, volume: Uuid) -> Result<(), VolumeError> {
        let action = "remove a volume";
        let failed = |failure: Failure| VolumeError::from(failure.into_error(action));
        for stored in self.volumes(Some(volume)).await.map_err(failed)? {
            let mut query = vec![("namespace", stored.namespace.as_str())];
            let kind = if stored.node.is_some() { "host" } else { "csi" };
            match &stored.node {
                None => self.wait_for_release(&stored, self.settings.release).await?,
                Some(node) => match self.node(node).await {
                    // The files are gone with the node, so Nomad need only forget the volume.
                    Ok(None) => query.push(("force", "true")),
                    Ok(Some(node)) if node.is_silent() => {
                        return Err(Platform::Nomad.unknown(action, silence(&node.name)).into());
                    }
                    _ => {}
                },
            }
            match self.api.delete(&format!("v1/volume/{kind}/{}/delete", stored.id), &query).await {
                Ok(()) | Err(Failure::NotFound) => {}
                Err(Failure::Rejected(mut by)) if by.contains("in use") => {
                    self.hide_secrets(&mut by);
                    return Err(VolumeError::InUse { volume, by });
                }
                Err(failure) if stored.node.is_none() => {
                    return Err(failed(self.refused_by(&stored.plugin, failure)));
                }
                Err(failure) => return Err(failed(failure)),
            }
        }
        Ok(())
    }
}
