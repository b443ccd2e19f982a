//! The recipe: all that a start needs to know, in a form that fits into the label of an image.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    engine,
    features::Features,
    image::ImageConfig,
    layer::{Container, Layer},
    mount::Binding,
    project::{Project, Stored},
    variables::Variables,
};

/// Maximum size of a recipe as JSON, in bytes.
const MAX_SIZE: usize = 256 << 10;

/// A project with its image's configuration and its Features. It never holds a value of
/// [`Variables`](crate::Variables), and its JSON has at most 256 KiB.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Recipe {
    pub(crate) project: Stored,
    /// The layers of the image's metadata, and then those of the Features.
    pub(crate) inherited: Vec<Layer>,
    pub(crate) image: Image,
}

/// What a start needs from the configuration of the base image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Image {
    pub(crate) user: String,
    pub(crate) environment: Variables,
    pub(crate) entrypoint: Vec<String>,
    pub(crate) command: Vec<String>,
    pub(crate) directory: String,
}

impl Recipe {
    /// Returns whether the space asks for the rights that an engine needs.
    pub fn asks_for_docker(&self) -> bool {
        self.project.layers(&self.inherited).iter().any(|layer| layer.is_privileged())
    }

    /// Returns the paths that must lead to the socket of the space's own engine, if it has one.
    pub fn engine_sockets(&self) -> BTreeSet<String> {
        let layers = self.project.layers(&self.inherited);
        if engine::is_in(&layers) { engine::sockets(&layers) } else { BTreeSet::new() }
    }

    /// Combines a project with the configuration of its base image, and the Features that were installed.
    pub fn new(project: &Project, image: &ImageConfig, features: &Features) -> Self {
        let mut stored = project.stored.clone();
        stored.binding = Binding::Links;
        stored.limits_each_container = true;
        stored.services.retain(|service| project.services.contains_key(&service.name));
        stored.omissions.extend(&features.omissions);
        let mut inherited = project.layers_of(image, &mut stored.omissions);
        inherited.extend(features.ordered.iter().map(|feature| feature.layer.clone()));
        let image = Image {
            user: image.user.clone(),
            environment: image.variables(),
            entrypoint: image.entrypoint.clone(),
            command: image.command.clone(),
            directory: image.directory.clone(),
        };
        let mut recipe = Self { project: stored, inherited, image };
        if size(&recipe) > MAX_SIZE {
            recipe.shrink();
        }
        recipe
    }

    /// Keeps the parts that fit, the most important ones first.
    fn shrink(&mut self) {
        const WHY: &str =
            "the configuration is too large to store: expected at most 256 KiB in all; shorten it";
        let Self { project, inherited, image } = self;
        let mut omissions = std::mem::take(&mut project.omissions);
        omissions.0.truncate(10);
        // Half of the room is for the omissions, and for what holds the parts together.
        let mut room = MAX_SIZE / 2;
        let mut fits = |bytes: usize, source: &str, what: &str| {
            let left = room.checked_sub(bytes + 1);
            room = left.unwrap_or(room);
            if left.is_none() {
                omissions.add(source, what, WHY);
            }
            left.is_some()
        };
        let path = crate::report::quote(&project.path);
        project.path.clone_from(&path);
        project.folder.take_if(|folder| !fits(size(folder), &path, "workspaceFolder"));
        project.workspace.take_if(|mount| !fits(size(mount), &path, "workspaceMount"));
        for layers in [&mut project.layers, inherited] {
            layers.retain_mut(|layer| {
                let customizations = std::mem::take(&mut layer.customizations);
                let is_kept = fits(size(layer), &layer.source, "all settings");
                if is_kept && fits(size(&customizations), &layer.source, "customizations") {
                    layer.customizations = customizations;
                }
                is_kept
            });
        }
        let mut keep =
            |it: &Container| fits(size(it), &it.layer.source, &format!("service {}", it.name));
        project.main.take_if(|main| !keep(main));
        project.services.retain(keep);
        if !fits(size(&project.compose_variables), &path, ".env") {
            project.compose_variables.clear();
        }
        if !fits(size(image), &path, "the configuration of the image") {
            *image = Image { user: crate::report::quote(&image.user), ..Image::default() };
        }
        project.omissions = omissions;
        while size(self) > MAX_SIZE && self.project.omissions.0.pop().is_some() {}
    }
}

fn size(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(MAX_SIZE, |json| json.len())
}
