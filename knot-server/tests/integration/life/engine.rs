//! The Docker engine of the stories with systems, and the things that a cluster has on it.

use std::process::Command;

use knot_test_support::{
    debian::try_docker,
    engine::{have_docker, labelled, remove_labelled},
    images::{Layer, Registry},
};
use serde_json::json;

use super::cluster::until;

/// This machine's Docker, which all three servers use.
pub(super) struct Engine {
    /// Two images with git, in which the user is root.
    pub(super) images: [String; 2],
    registry: Registry,
}

impl Engine {
    pub(super) fn find() -> Option<Self> {
        let registry = have_docker().then(|| Registry::start(&[Vec::new()]))??;
        let push = |name| registry.push_image(name, &[Layer::Base, Layer::Unique], json!({}));
        Some(Self { images: ["first", "second"].map(push), registry })
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        remove_labelled(None, &[self.registry.label()]);
    }
}

/// The containers and volumes of a cluster. They are removed on drop.
pub(super) struct Belongings(String);

impl Belongings {
    pub(super) fn of(cluster: impl std::fmt::Display) -> Self {
        Self(format!("knot.cluster={cluster}"))
    }

    /// Removes the container with this volume, and so the system in it, as a prune does. Returns whether
    /// there was one.
    pub(super) async fn remove_system(&self, volume: &str) -> Result<bool, String> {
        let filter = format!("--filter=volume={}", self.volume(volume));
        let remove = async || {
            let found = try_docker(None, &["ps", "--all", "--quiet", &filter])?;
            let removed = found.lines().map(|container| try_docker(None, &["rm", container]));
            removed.collect::<Result<Vec<_>, _>>().map(|all| !all.is_empty())
        };
        // After a stop, the home runs the container once more to back it up.
        until(remove).await
    }

    /// Returns whether the volume could be removed.
    pub(super) fn remove_volume(&self, volume: &str) -> bool {
        try_docker(None, &["volume", "rm", &self.volume(volume)]).is_ok()
    }

    fn volume(&self, engine_id: &str) -> String {
        let is_it = |name: &String| name.replace('-', "").ends_with(&engine_id.replace('-', ""));
        labelled(None, "volume", &self.0).into_iter().find(is_it).unwrap_or("none".to_owned())
    }

    /// Returns whether a volume or a container has a file of this name.
    pub(super) fn hold(&self, name: &str) -> bool {
        let in_volume = |volume: String| {
            let path =
                try_docker(None, &["volume", "inspect", "--format={{.Mountpoint}}", &volume]);
            let found =
                Command::new("find").args([&path.unwrap_or_default(), "-name", name]).output();
            !found.unwrap().stdout.is_empty()
        };
        let in_container = |container: String| {
            let changes = try_docker(None, &["diff", &container]).unwrap_or_default();
            changes.lines().any(|line| line == format!("A /root/{name}"))
        };
        labelled(None, "volume", &self.0).into_iter().any(in_volume)
            || labelled(None, "container", &self.0).into_iter().any(in_container)
    }
}

impl Drop for Belongings {
    fn drop(&mut self) {
        remove_labelled(None, std::slice::from_ref(&self.0));
    }
}
