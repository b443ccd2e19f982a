//! How a recipe provides paths of the checkout. The build decides that, so no restart moves a service's data.

use std::collections::BTreeSet;

use crate::{
    checkout::below,
    layer::{BindSource, Container},
    mount::{Binding, volume_name},
    recipe::Recipe,
};

/// The options of one container's binds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BindOptions {
    /// The targets that the container may only read.
    pub read_only: BTreeSet<String>,
    /// The targets whose source becomes a directory if it is missing.
    pub created: BTreeSet<String>,
}

impl Recipe {
    /// Plans for an engine that can mount a part of a volume.
    pub fn mount_binds(&mut self) {
        self.project.binding = Binding::Mounts;
    }

    /// Returns whether the plan needs such an engine.
    pub fn has_mounted_binds(&self) -> bool {
        self.project.binding == Binding::Mounts
    }

    /// Returns the options of a service's binds, or of those of the space's own container.
    pub fn bind_options(&self, service: Option<&str>) -> BindOptions {
        let services = self.project.services.iter();
        let layers = match service {
            Some(name) => services.filter(|one| one.name == name).map(|one| &one.layer).collect(),
            None => self.project.layers(&self.inherited),
        };
        let (mut options, mut seen) = (BindOptions::default(), BTreeSet::new());
        let first = self.project.workspace.iter().filter(|_| service.is_none());
        let all = first.chain(layers.iter().flat_map(|layer| &layer.mounts));
        for mount in all.rev().filter(|mount| seen.insert(mount.target.clone())) {
            let is_file = layers.iter().any(|layer| layer.file_targets.contains(&mount.target));
            let is_created = !is_file && !self.project.binding.is_earlier();
            options.read_only.extend(mount.read_only.then(|| mount.target.clone()));
            options.created.extend(is_created.then(|| mount.target.clone()));
        }
        options
    }

    /// Gives the services all binds back that volumes have replaced.
    pub fn restore_binds(&mut self) {
        if self.project.binding.is_earlier() {
            self.project.binding = Binding::Links;
        }
        self.project.services.iter_mut().for_each(|service| service.replaced_binds.clear());
    }

    /// Gives a service a [volume](volume_for_bind) in place of its bind at a target.
    pub fn replace_bind(&mut self, service: &str, target: &str, volume: &str) {
        let name = volume.strip_prefix("repo-").unwrap_or(volume);
        if let Some(service) = self.project.services.iter_mut().find(|one| one.name == service) {
            service.replaced_binds.insert(target.to_owned(), name.to_owned());
        }
    }
}

/// Returns the name of the volume that can replace a service's bind. `exists` says whether the space has a volume.
pub fn volume_for_bind(
    service: &str,
    target: &str,
    source: &str,
    exists: impl Fn(&str) -> bool,
) -> String {
    let earlier = named_by_target(service, target).map(|name| volume_name(&name));
    earlier.filter(|name| exists(name)).unwrap_or_else(|| volume_name(&format!("./{source}")))
}

/// Returns the volume that replaces a writable bind in a recipe with [`Binding::Earlier`].
pub(crate) fn earlier_volume(
    service: &Container,
    (target, source): (&str, &str),
    is_in_checkout: bool,
) -> Option<String> {
    let is_empty = !is_in_checkout && service.sources.get(source) == Some(&BindSource::Empty);
    named_by_target(&service.name, target).or_else(|| is_empty.then(|| format!("./{source}")))
}

/// Release 0.2.0 has stored the files of these targets in volumes. This function only finds them again.
fn named_by_target(service: &str, target: &str) -> Option<String> {
    let name = target.rsplit('/').next().unwrap_or(target);
    let is_below = |directory| below(target, directory).is_some();
    let is_listed =
        name == "data" || ["/var/lib", "/var/opt", "/data", "/bitnami"].into_iter().any(is_below);
    (is_listed && !name.contains('.')).then(|| format!("{service}{target}"))
}
