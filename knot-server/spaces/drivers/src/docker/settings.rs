//! The variables of a container's agent, and the way in which they reach it.
//!
//! A saved image keeps the variables of its container. So such a container gets them in a file, which the
//! agent removes.

use std::{collections::BTreeMap, net::IpAddr};

use knot_core::agent::{LAUNCH_VARIABLE, workspace::SETTINGS_PATH};
use knot_engine::{Error, InstanceSpec, Labels};

use super::{
    engine::{Client, EngineResult, Entry, Flavour},
    image::Image,
    ownership::{Ownership, SPARE_HOME},
};

/// The variable with the directory in which the agent runs the main command.
const DIRECTORY_VARIABLE: &str = "KNOT_AGENT_DIRECTORY";
/// Maximum length of a value that Linux certainly passes to a program, in bytes.
const MAX_VALUE_LEN: usize = 100 << 10;

/// The variables of an agent. They are secret.
pub(super) struct Settings {
    variables: BTreeMap<String, String>,
    is_file: bool,
}

impl Settings {
    /// `host` is the address at which the container reaches the engine's machine.
    pub(super) fn new(
        flavour: Flavour,
        spec: &InstanceSpec,
        labels: &Labels,
        image: &Image,
        host: Option<IpAddr>,
        ownership: &Ownership,
    ) -> Result<Self, Error> {
        let mut adapted = spec.clone();
        adapted.launch.host = host;
        if spec.entrypoint {
            adapted.command = image.command_with(&spec.command);
            adapted.environment.insert(DIRECTORY_VARIABLE.to_owned(), image.directory.clone());
        }
        // Engines would set it to `/`.
        if ownership.has_spare_home() {
            adapted.environment.insert("HOME".to_owned(), SPARE_HOME.to_owned());
        }
        let variables = adapted
            .full_environment(labels.owner)
            .map_err(|error| flavour.unknown("write the agent's settings", error.to_string()))?;
        let is_long = variables.values().any(|value| value.len() > MAX_VALUE_LEN);
        Ok(Self {
            variables,
            is_file: (spec.description.is_some() && spec.system.is_none())
                || (is_long && spec.runs_as_root()),
        })
    }

    /// Returns the variables of the container, as `NAME=value`.
    pub(super) fn variables(&self) -> Vec<String> {
        match self.is_file {
            true => vec![format!("{LAUNCH_VARIABLE}=")],
            false => self.variables.iter().map(|(name, value)| format!("{name}={value}")).collect(),
        }
    }

    /// Copies the file into a container that has not started, if it needs one.
    pub(super) async fn upload(&self, client: &Client, container: &str) -> EngineResult<()> {
        if !self.is_file {
            return Ok(());
        }
        let json = serde_json::to_vec(&self.variables)?;
        client.unpack(container, "/", &[Entry::file(SETTINGS_PATH, 0o600, &json)]).await
    }
}
