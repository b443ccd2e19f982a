//! Docker inside a space: how a repository asks for it, and what it gets in place of the host's engine.
//!
//! A Feature that only has a client is replaced by `docker-in-docker`, from the same registry and
//! with the same options. That needs a rebuild after a template gains `allow_docker`; a space that
//! has its own engine needs only a restart.

use std::collections::BTreeSet;

use crate::{
    layer::{Layer, Request},
    mount::{Content, Mount},
};

/// The directory in which an engine keeps its images.
pub const STORAGE: &str = "/var/lib/docker";
/// The name of the Feature that installs an engine.
pub(crate) const FEATURE: &str = "docker-in-docker";
/// The names of the Features that only connect a client to the host's engine.
pub(crate) const CLIENTS: [&str; 2] = ["docker-outside-of-docker", "docker-from-docker"];
/// Why a space has no engine.
pub(crate) const NO_DOCKER: &str =
    "Docker is not available here: an admin can add `allow_docker: true` to the template";
/// The notice for a space that has asked for the host's engine.
pub(crate) const OWN_ENGINE: &str =
    "the space has an engine of its own instead, without the host's containers and images";

impl Mount {
    /// Returns whether it is the socket of the host's engine.
    pub(crate) fn is_engine_socket(&self) -> bool {
        matches!(&self.content, Content::Host(path) if path.ends_with("/docker.sock"))
    }
}

impl Layer {
    pub(crate) fn is_privileged(&self) -> bool {
        self.requests.iter().any(|(_, request)| *request == Request::Privileged)
    }
}

fn mounts<'a>(layers: &[&'a Layer]) -> impl Iterator<Item = &'a Mount> {
    layers.iter().flat_map(|layer| &layer.mounts)
}

/// Returns whether a container with these layers brings an engine, as the [`FEATURE`] does.
pub(crate) fn is_in(layers: &[&Layer]) -> bool {
    layers.iter().any(|layer| layer.is_privileged())
        && mounts(layers).any(|mount| mount.target == STORAGE)
}

/// Returns the paths where a container expects the socket of the host's engine.
pub(crate) fn sockets(layers: &[&Layer]) -> BTreeSet<String> {
    let sockets = mounts(layers).filter(|mount| mount.is_engine_socket());
    sockets.map(|mount| mount.target.clone()).collect()
}
