//! Services: containers that run beside each space of a template, such as a database.

use std::collections::BTreeMap;

use super::Template;
use crate::schema::{FieldValue as _, Scalar};

/// A container beside a space. It shares the space's network, so its name resolves to `127.0.0.1`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Service {
    /// The container image.
    pub image: String,
    /// The replacement of the image's `ENTRYPOINT`; empty to keep it.
    pub entrypoint: Vec<String>,
    /// The replacement of the image's `CMD`; empty to keep it.
    pub command: Vec<String>,
    /// Environment variables by name.
    pub environment: BTreeMap<String, String>,
    /// The user; empty for that of the image.
    pub user: String,
    /// Mount points by volume name. See [`Service::volume_name`].
    pub volumes: BTreeMap<String, String>,
    /// The services that must be healthy before this one starts.
    pub depends_on: Vec<String>,
    /// A shell command that succeeds once the service is ready; empty for the image's own check.
    pub health: String,
    /// The service's part of the template's memory limit, in bytes.
    pub memory: Option<u64>,
}

impl Service {
    /// Returns the name that a volume of a service has in its space.
    pub fn volume_name(service: &str, volume: &str) -> String {
        format!("{service}-{volume}")
    }

    /// Returns the entries of [`Template::services`](struct@Template) for the service with this name.
    pub fn entries(&self, name: &str) -> BTreeMap<String, String> {
        let text = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
        let list = |list: &Vec<String>| match list.to_scalar() {
            Scalar::Text(text) if !list.is_empty() => Some(text),
            _ => None,
        };
        let parts = [
            ("image", Some(self.image.clone())),
            ("entrypoint", list(&self.entrypoint)),
            ("command", list(&self.command)),
            ("user", text(&self.user)),
            ("depends_on", list(&self.depends_on)),
            ("health", text(&self.health)),
            ("memory", self.memory.map(|bytes| bytes.to_string())),
        ];
        let parts = parts.into_iter();
        let mut entries: BTreeMap<_, _> =
            parts.filter_map(|(part, value)| Some((format!("{name}/{part}"), value?))).collect();
        for (part, map) in [("environment", &self.environment), ("volumes", &self.volumes)] {
            let keyed =
                map.iter().map(|(key, value)| (format!("{name}/{part}/{key}"), value.clone()));
            entries.extend(keyed);
        }
        entries
    }
}

impl Template {
    /// Returns the services by name.
    ///
    /// If a service was deleted while another server changed it, some parts may be left. Without an
    /// image, they are ignored.
    pub fn declared_services(&self) -> BTreeMap<String, Service> {
        let names = self.services.keys().filter_map(|key| key.strip_suffix("/image"));
        let names = names.filter(|name| !name.contains('/'));
        let mut services: BTreeMap<_, _> =
            names.map(|name| (name.to_owned(), Service::default())).collect();
        for (key, value) in &self.services {
            let Some((name, part)) = key.split_once('/') else { continue };
            let Some(service) = services.get_mut(name) else { continue };
            let list = || Vec::from_scalar(&Scalar::Text(value.clone())).unwrap_or_default();
            match part.split_once('/').unwrap_or((part, "")) {
                ("image", _) => service.image.clone_from(value),
                ("entrypoint", _) => service.entrypoint = list(),
                ("command", _) => service.command = list(),
                ("user", _) => service.user.clone_from(value),
                ("depends_on", _) => service.depends_on = list(),
                ("health", _) => service.health.clone_from(value),
                ("memory", _) => service.memory = value.parse().ok(),
                ("environment", key) => drop(service.environment.insert(key.into(), value.clone())),
                ("volumes", key) => drop(service.volumes.insert(key.into(), value.clone())),
                _ => {}
            }
        }
        services
    }
}
