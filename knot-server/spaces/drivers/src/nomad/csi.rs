//! The settings of a CSI plugin: parameters, secrets and mount options.
//!
//! Nomad returns neither the secrets nor the mount flags of a volume, and each registration replaces
//! both. So they always come from these settings.
//! Nomad stores the secrets with the volume.

use std::{collections::BTreeMap, path::PathBuf};

use serde::{Deserialize, Serialize, de::IgnoredAny};
use serde_json::{Value, json};

use super::values::put;
use crate::setting::{self, InvalidSetting};

/// Minimum length of a secret to hide in messages. Shorter ones are names, such as `knot`.
const MIN_HIDDEN_LEN: usize = 8;

/// The settings for the volumes of one CSI plugin.
#[derive(Clone, Default)]
pub struct Csi {
    /// The plugin's parameters for new volumes.
    pub parameters: BTreeMap<String, String>,
    /// The credentials with which the plugin creates, mounts and deletes volumes.
    pub secrets: BTreeMap<String, String>,
    /// The file system of new volumes; by default, the plugin chooses.
    pub fs_type: Option<String>,
    /// Options for mounting, such as `noatime`.
    pub mount_flags: Vec<String>,
}

/// A section `[nomad.csi.PLUGIN]` of the configuration file.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Section {
    /// File with the plugin's secrets, as lines of `NAME=VALUE`.
    secrets_file: Option<PathBuf>,
    /// Refused later, because the error for an unknown key would quote its line.
    #[serde(skip_serializing)]
    secrets: Option<IgnoredAny>,
    /// File system of new volumes. [default: the plugin's choice]
    fs_type: Option<String>,
    /// List of options for mounting.
    #[serde(deserialize_with = "setting::list")]
    mount_flags: Option<Vec<String>>,
    /// Table of parameters for new volumes of this CSI plugin.
    parameters: BTreeMap<String, Parameter>,
}

/// The value of a parameter. Plugins take numbers and booleans as strings too.
#[derive(Clone, Deserialize, Serialize)]
#[serde(transparent)]
struct Parameter(#[serde(deserialize_with = "text")] String);

fn text<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    setting::parsed(deserializer, |text| Ok(text.to_owned())).map(Option::unwrap_or_default)
}

impl Section {
    /// Returns the settings, with the secrets from their file.
    pub(super) fn load(&self, plugin: &str) -> Result<Csi, InvalidSetting> {
        let invalid =
            |why: &str| InvalidSetting { key: "nomad.csi", why: format!("plugin {plugin}: {why}") };
        if self.secrets.is_some() {
            return Err(invalid(
                "move `secrets` to a file of NAME=VALUE lines, and set `secrets_file`",
            ));
        }
        let read = |path: &PathBuf| {
            let text = knot_input::text::read_file(path).map_err(|error| error.to_string());
            let secrets = text.and_then(|text| parse_secrets(&text));
            secrets.map_err(|why| invalid(&format!("{}: {why}", path.display())))
        };
        let parameters =
            self.parameters.iter().map(|(name, value)| (name.clone(), value.0.clone()));
        Ok(Csi {
            parameters: parameters.collect(),
            secrets: self.secrets_file.as_ref().map(read).transpose()?.unwrap_or_default(),
            fs_type: self.fs_type.clone(),
            mount_flags: self.mount_flags.clone().unwrap_or_default(),
        })
    }
}

/// Reads lines of `NAME=VALUE`. The error quotes nothing of them.
fn parse_secrets(text: &str) -> Result<BTreeMap<String, String>, String> {
    let mut secrets = BTreeMap::new();
    for (index, line) in text.lines().map(str::trim).enumerate() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, value) = line.split_once('=').unwrap_or_default();
        let (name, value) = (name.trim(), value.trim());
        // A key in Base64 without a name also contains `=`.
        if name.is_empty() || value.trim_matches('=').is_empty() {
            return Err(format!(
                "invalid line {}: expected NAME=VALUE, with neither empty",
                index + 1
            ));
        }
        let unquoted =
            ['"', '\''].into_iter().find_map(|mark| value.strip_prefix(mark)?.strip_suffix(mark));
        secrets.insert(name.to_owned(), unquoted.unwrap_or(value).to_owned());
    }
    if secrets.is_empty() {
        return Err("the file has no secrets: expected lines of NAME=VALUE".to_owned());
    }
    Ok(secrets)
}

impl Csi {
    /// Adds all settings to the request for a new volume.
    pub(super) fn add_to_new(&self, volume: &mut Value) {
        put(volume, "Parameters", json!(self.parameters));
        put(volume, "MountOptions", json!({ "FSType": self.fs_type }));
        self.add_to_existing(volume);
    }

    /// Completes a volume that Nomad has returned. It keeps its parameters and its file system.
    pub(super) fn add_to_existing(&self, volume: &mut Value) {
        let fs_type = volume.pointer("/MountOptions/FSType").and_then(Value::as_str);
        let options =
            json!({ "FSType": fs_type.unwrap_or_default(), "MountFlags": self.mount_flags });
        put(volume, "MountOptions", options);
        put(volume, "Secrets", json!(self.secrets));
    }

    /// Removes the secrets from a message of the plugin.
    pub(super) fn hide_secrets(&self, message: &mut String) {
        for secret in self.secrets.values().filter(|secret| secret.len() >= MIN_HIDDEN_LEN) {
            *message = message.replace(secret.as_str(), "***");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(mut section: Value, secrets: &str) -> Result<Csi, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), secrets).unwrap();
        section["secrets_file"] = json!(file.path());
        let section: Section = serde_json::from_value(section).unwrap();
        section.load("ceph").map_err(|error| error.to_string())
    }

    #[test]
    fn an_existing_volume_gets_only_new_secrets_and_mount_flags() {
        let section = json!({
            "parameters": { "pool": "new", "encrypted": true },
            "fs_type": "xfs", "mount_flags": "noatime, discard",
        });
        let csi = load(section, "# Ceph\r\nuserID=knot\r\n\r\nuserKey = \"AQ,x==\"\r\n").unwrap();
        let mut expected = json!({
            "Parameters": { "encrypted": "true", "pool": "new" },
            "MountOptions": { "FSType": "xfs", "MountFlags": ["noatime", "discard"] },
            "Secrets": { "userID": "knot", "userKey": "AQ,x==" },
        });
        let mut new = json!({});
        csi.add_to_new(&mut new);
        assert_eq!(new, expected);

        let mut old = json!({
            "Parameters": { "pool": "old" },
            "MountOptions": { "FSType": "ext4", "MountFlags": ["[REDACTED]"] },
        });
        csi.add_to_existing(&mut old);
        expected["Parameters"] = json!({ "pool": "old" });
        expected["MountOptions"]["FSType"] = json!("ext4");
        assert_eq!(old, expected);
    }

    #[test]
    fn no_error_shows_a_secret() {
        for (section, file, cause) in [
            (json!({}), "userID=knot\nAQBsesame==", "line 2"),
            (json!({}), "userKey: AQBsesame", "line 1"),
            (json!({}), "", "no secrets"),
            (json!({ "secrets": { "userKey": "AQBsesame" } }), "a=b", "`secrets_file`"),
        ] {
            let Err(error) = load(section, file) else { panic!("accepted: {file}") };
            assert!(error.contains(cause) && !error.contains("sesame"), "{error}");
        }
        let mut message = "knot-1: wrong key AQBsesame".to_owned();
        load(json!({}), "userID=knot\nuserKey=AQBsesame").unwrap().hide_secrets(&mut message);
        assert_eq!(message, "knot-1: wrong key ***");
    }
}
