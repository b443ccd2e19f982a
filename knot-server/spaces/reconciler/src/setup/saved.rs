//! The description of a space's image. It is a label of the image, so that one operation stores both.
//!
//! The engine writes the saved image as it writes a layer. That can drop access control lists,
//! extended attributes, holes, fractions of times, and files whose names begin with `.wh.`. A file
//! that loses its access control list gives the rights of its mask to its group.

use std::collections::BTreeSet;

use knot_core::{
    generation::Generation,
    model::{Omission, Placement, Space, Template},
    replica::Doc,
};
use knot_devcontainer::{Networking, Recipe};
use knot_engine::Images;
use knot_facts::failure::Failure;
use serde::{Deserialize, Serialize};

use super::{Watched, addresses::as_released};
use crate::context::own_images;

/// Maximum size of a description, in bytes. The engine sends it with each list of containers.
const MAX_LEN: usize = 512 << 10;

/// Everything that a start needs to know about an image. It holds no secret.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Saved {
    pub(super) recipe: Recipe,
    /// The path of the `devcontainer.json`.
    pub(super) config: String,
    pub(super) watched: Watched,
    /// The generation that has built the image.
    pub(super) generation: Generation,
    /// The volumes that the creation commands ran with.
    pub(super) volumes_reset_at: Placement,
    /// The template's image, if the space's is built on it.
    pub(super) template_image: Option<String>,
    /// The home directory of the user.
    pub(super) home: Option<String>,
    /// What the build has left out.
    pub(super) omissions: Vec<Omission>,
    /// The elements of the host policy that the build has used. Each start checks them again.
    #[serde(default)]
    pub(super) access: BTreeSet<String>,
    /// Whether `initializeCommand` has succeeded. It then runs at each start.
    #[serde(default)]
    pub(super) initializes: bool,
    /// The containers that the space has had since release 0.2.0 or earlier. Read them with [`Saved::old_services`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) old_services: BTreeSet<String>,
}

impl Saved {
    /// Returns the description and the id of the image that a space has saved with its current volumes.
    ///
    /// An image is only a cache: after an error, the space is built again.
    pub(super) async fn find(
        images: &dyn Images,
        space: &Doc<Space>,
    ) -> Option<(Box<Self>, String)> {
        let found = Self::find_any(images, space).await;
        found.filter(|(saved, _)| saved.volumes_reset_at == space.volumes_reset_at)
    }

    /// Like [`Self::find`], also for an image that was saved with earlier volumes.
    pub(super) async fn find_any(
        images: &dyn Images,
        space: &Doc<Space>,
    ) -> Option<(Box<Self>, String)> {
        Self::read(images, space).await.ok()?
    }

    /// Like [`Self::find_any`], but returns the errors of the engine.
    pub(super) async fn read(
        images: &dyn Images,
        space: &Doc<Space>,
    ) -> Result<Option<(Box<Self>, String)>, Failure> {
        let image = images.inspect(&images.own_name(&own_images::of_space(space.id()))).await?;
        Ok(image
            .and_then(|image| Some((serde_json::from_str(&image.description?).ok()?, image.id))))
    }

    /// Returns the names of the containers that the space has had since release 0.2.0 or earlier.
    pub(super) fn old_services(&self) -> BTreeSet<String> {
        &self.old_services | &self.recipe.earlier_containers()
    }

    /// Returns the networking of a service, or of the space's own container.
    pub(super) fn networking_of(&self, service: Option<&str>) -> Networking {
        let of_space = self.recipe.networking_of(None).group;
        as_released(self.recipe.networking_of(service), of_space.as_deref(), &self.old_services)
    }

    /// Returns `false` after a request to rebuild, and after a change of the template's image below it.
    pub(super) fn is_current(&self, space: &Space, template: &Template) -> bool {
        self.generation > space.rebuild
            && self.template_image.as_ref().is_none_or(|image| *image == template.image)
    }

    pub(super) fn description(&self) -> Result<String, Failure> {
        let json = serde_json::to_string(self)?;
        match json.len() <= MAX_LEN {
            true => Ok(json),
            false => Err(Failure(format!(
                "{} is too large with the settings of its image and Features: the limit is {} KiB",
                self.config,
                MAX_LEN >> 10
            ))),
        }
    }
}
