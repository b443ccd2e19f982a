//! A configuration with all the files that it names.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    checkout::Place,
    dockerfile::{Build, Dockerfile, Dockerfiles},
    image::{ImageConfig, ImageName},
    layer::{Container, Layer, properties},
    mount::{Binding, Mount},
    node::Node,
    report::{Omission, Omissions},
    shell::Budget,
    variables::{Late, Scope},
};

/// Where the image of a container comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Base {
    /// A registry has it, or another service builds it: see [`Project::image_steps`].
    Image(ImageName),
    /// A Dockerfile describes it.
    Build(Build),
}

/// A `devcontainer.json` with all the files that it names.
#[derive(Clone, Debug, Default)]
pub struct Project {
    /// The image of the space; `None` if the file names neither an image nor a Dockerfile.
    pub base: Option<Base>,
    /// The images of the services, by service name. Remove an entry to leave that service out.
    pub services: BTreeMap<String, Base>,
    pub(crate) dockerfiles: Dockerfiles,
    /// The images that at least one service may pull; `None` for all.
    pub(crate) pulled: Option<BTreeSet<ImageName>>,
    pub(crate) place: Place,
    /// The value of `${containerWorkspaceFolder}`.
    pub(crate) folder: String,
    /// The absolute directory of the first Compose file.
    pub(crate) compose_directory: Option<String>,
    /// The properties `features` and `overrideFeatureInstallOrder`, and the lock file.
    pub(crate) features: Node,
    pub(crate) order: Node,
    pub(crate) lock: BTreeMap<String, String>,
    pub(crate) lock_path: String,
    pub(crate) stored: Stored,
}

/// The part of a project that a recipe stores.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Stored {
    /// The path of `devcontainer.json`.
    pub(crate) path: String,
    /// Its `workspaceFolder`.
    pub(crate) folder: Option<String>,
    /// The mount that holds the workspace, unless it has none or uses Compose.
    pub(crate) workspace: Option<Mount>,
    /// Its own properties, and then its `runArgs`.
    pub(crate) layers: Vec<Layer>,
    /// The service of the Compose files that the space is.
    pub(crate) main: Option<Container>,
    /// The other services, in the order of their start.
    pub(crate) services: Vec<Container>,
    /// The variables of the Compose files.
    pub(crate) compose_variables: Vec<(String, Late)>,
    pub(crate) omissions: Omissions,
    #[serde(skip_serializing_if = "Binding::is_earlier")]
    pub(crate) binding: Binding,
    /// Whether each container has its own limit of volumes. In earlier recipes they share one, until a rebuild.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) limits_each_container: bool,
}

impl Project {
    /// Returns the Dockerfile of a service's [`Base::Build`], or of the space's.
    pub fn dockerfile(&self, service: Option<&str>) -> Option<&Dockerfile> {
        let own = self.stored.main.as_ref().map_or("", |main| &main.name);
        self.dockerfiles.by_service.get(service.unwrap_or(own))
    }

    /// Returns the omissions that follow from the files alone. A plan has them too.
    pub fn omissions(&self) -> &[Omission] {
        &self.stored.omissions.0
    }

    /// Returns the layers of an image's metadata.
    pub(crate) fn layers_of(&self, image: &ImageConfig, omissions: &mut Omissions) -> Vec<Layer> {
        let budget = Budget::default();
        properties::of_image(image, self.scope(&budget), omissions)
    }

    /// Returns the scope for the metadata of images and Features.
    pub(crate) fn scope<'a>(&'a self, budget: &'a Budget) -> Scope<'a> {
        let compose_directory = self.compose_directory.as_deref();
        Scope { compose_directory, ..Scope::early(&self.place, &self.folder, budget) }
    }
}

impl Stored {
    /// Returns all layers of the space's container. Later ones override earlier ones.
    pub(crate) fn layers<'a>(&'a self, inherited: &'a [Layer]) -> Vec<&'a Layer> {
        self.main.iter().map(|main| &main.layer).chain(inherited).chain(&self.layers).collect()
    }
}

/// Returns the user of the container and the remote user. `default` is the user of the image.
pub(crate) fn users(layers: &[&Layer], default: &str) -> (String, String) {
    let container = layers.iter().rev().find_map(|layer| layer.container_user.as_deref());
    let container = container.unwrap_or(default);
    let remote = layers.iter().rev().find_map(|layer| layer.remote_user.as_deref());
    (container.to_owned(), remote.unwrap_or(container).to_owned())
}
