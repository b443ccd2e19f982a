//! The section `services` of template files. The doc comments are the descriptions in the published
//! schema.

use std::collections::BTreeMap;

use knot_core::{model, names::check_name};
use knot_input::path;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    fields::{Bytes, Command, CommandForm, TextForm},
    lists, service_fields,
};

/// A container that runs next to each space. The space reaches it under its name, on `127.0.0.1`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Service {
    /// The container image. Supports expressions.
    image: String,
    /// Replaces the image's ENTRYPOINT: a list, or a command line.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<CommandForm>)]
    entrypoint: Option<Command>,
    /// Replaces the image's CMD: a list, or a command line.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<CommandForm>)]
    command: Option<Command>,
    /// Environment variables by name. Values support expressions.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, TextForm>)]
    #[serde(deserialize_with = "lists::environment")]
    environment: BTreeMap<String, String>,
    /// The user; by default that of the image.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<TextForm>)]
    user: Option<String>,
    /// Paths in the service, by volume name. The volume `data` of `db` is the space's volume `db-data`. Paths support
    /// expressions.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(deserialize_with = "lists::paths")]
    volumes: BTreeMap<String, String>,
    /// The services that must be healthy before this one starts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "service_fields::dependencies")]
    depends_on: Vec<String>,
    /// The check that passes once the service is ready: `tcp:PORT`, an `http://` or `https://` URL, or a shell command,
    /// with or without `exec:`. By default, the image's own check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "service_fields::health")]
    health: Option<String>,
    /// The service's part of the template's `memory`; a quarter by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<TextForm>)]
    memory: Option<Bytes>,
}

impl Service {
    /// Returns the entries that the template's document has for this service.
    ///
    /// # Errors
    /// The name is invalid, so it cannot be a part of their keys.
    pub(super) fn entries(self, name: &str) -> Result<BTreeMap<String, String>, String> {
        check_name("service name", name)?;
        let service = model::Service {
            image: self.image,
            entrypoint: self.entrypoint.unwrap_or_default().0,
            command: self.command.unwrap_or_default().0,
            environment: self.environment,
            user: self.user.unwrap_or_default(),
            volumes: self.volumes.into_iter().map(|(name, at)| (name, path::normal(&at))).collect(),
            depends_on: self.depends_on,
            health: self.health.unwrap_or_default(),
            memory: self.memory.map(|memory| memory.0),
        };
        Ok(service.entries(name))
    }
}

impl From<model::Service> for Service {
    fn from(service: model::Service) -> Self {
        let command = |words: Vec<String>| (!words.is_empty()).then_some(Command(words));
        let text = |text: String| (!text.is_empty()).then_some(text);
        Self {
            image: service.image,
            entrypoint: command(service.entrypoint),
            command: command(service.command),
            environment: service.environment,
            user: text(service.user),
            volumes: service.volumes,
            depends_on: service.depends_on,
            health: text(service.health),
            memory: service.memory.map(Bytes),
        }
    }
}
