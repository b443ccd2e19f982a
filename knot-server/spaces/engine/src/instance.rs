//! Instances on an engine, and the labels that say whose they are.

use std::{collections::HashMap, fmt};

use knot_core::generation::Generation;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The label with the id of the cluster.
pub const CLUSTER: &str = "knot.cluster";
const SPACE: &str = "knot.space";
const HOME: &str = "knot.home";
const GENERATION: &str = "knot.generation";
const CONFIG_HASH: &str = "knot.config-hash";
/// The name of [`CONFIG_HASH`] in release `0fe145f`.
const REVISION: &str = "knot.revision";
pub(super) const VOLUME: &str = "knot.volume";
/// Label of a space's container and of a user's network, with the id of the owner.
pub const USER: &str = "knot.user";

/// The server that a driver acts for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Owner {
    /// The cluster's id.
    pub cluster: Uuid,
    /// The server's id: the home of the spaces that it runs.
    pub home: Uuid,
}

impl Owner {
    /// Returns the labels of a volume that this server creates.
    pub fn volume_labels(self, volume: Uuid) -> HashMap<String, String> {
        [
            (CLUSTER, self.cluster.to_string()),
            (HOME, self.home.to_string()),
            (VOLUME, volume.to_string()),
        ]
        .map(|(key, value)| (key.to_owned(), value))
        .into()
    }

    /// Returns the server that created a volume, if `labels` are those of the volume with this id.
    pub fn of_volume(volume: Uuid, labels: &HashMap<String, String>) -> Option<Self> {
        let id = |key| Uuid::try_parse(labels.get(key)?).ok();
        (id(VOLUME)? == volume).then_some(Self { cluster: id(CLUSTER)?, home: id(HOME)? })
    }
}

/// Identifies an instance: whose it is, and which generation of which space.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Labels {
    /// The server that created the instance.
    pub owner: Owner,
    /// The space that runs in it.
    pub space: Uuid,
    /// The generation of the space.
    pub generation: Generation,
    /// The config hash of the template that the instance was created from.
    #[serde(alias = "revision")]
    pub config_hash: String,
}

impl Labels {
    /// Returns the label filters for everything that `owner` created.
    pub fn filters_by_owner(owner: Owner) -> [String; 2] {
        [format!("{CLUSTER}={}", owner.cluster), format!("{HOME}={}", owner.home)]
    }

    /// Returns the label filters for everything that any server of the cluster created for a space.
    pub fn filters_by_space(cluster: Uuid, space: Uuid) -> [String; 2] {
        [format!("{CLUSTER}={cluster}"), format!("{SPACE}={space}")]
    }

    /// Returns an instance id, for platforms that have none of their own.
    pub fn instance_id(&self) -> InstanceId {
        InstanceId(format!("{}/{}", self.space, self.generation))
    }

    /// Returns the labels in the form that an engine stores.
    pub fn to_map(&self) -> HashMap<String, String> {
        [
            (CLUSTER, self.owner.cluster.to_string()),
            (SPACE, self.space.to_string()),
            (HOME, self.owner.home.to_string()),
            (GENERATION, self.generation.to_string()),
            (CONFIG_HASH, self.config_hash.clone()),
        ]
        .map(|(key, value)| (key.to_owned(), value))
        .into()
    }

    /// Reads labels from an engine; `None` if one is missing or invalid.
    pub fn from_map(map: &HashMap<String, String>) -> Option<Self> {
        let id = |key| Uuid::try_parse(map.get(key)?).ok();
        Some(Self {
            owner: Owner { cluster: id(CLUSTER)?, home: id(HOME)? },
            space: id(SPACE)?,
            generation: map.get(GENERATION)?.parse().ok()?,
            config_hash: map.get(CONFIG_HASH).or_else(|| map.get(REVISION))?.clone(),
        })
    }
}

impl fmt::Display for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "generation {} of space {}", self.generation, self.space)?;
        write!(f, " of server {} in cluster {}", self.owner.home, self.owner.cluster)
    }
}

/// The engine's id of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct InstanceId(pub String);

impl fmt::Display for InstanceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// One generation of a space on an engine: a container, or an agent's process with its descendants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    /// The engine's id of the instance.
    pub id: InstanceId,
    /// Whose instance it is.
    pub labels: Labels,
    /// Its current state.
    pub state: State,
}

/// The state of an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// It exists, but was never started: a start is in progress or was interrupted.
    Created,
    /// It runs.
    Running,
    /// It ran, and its agent exited without being told to.
    Ended(Ended),
}

/// How an agent exited.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ended {
    /// The exit status, or 128 plus the number of the signal that ended the agent. `None` if nobody
    /// observed the exit, because the machine or the server was restarted.
    pub status: Option<i32>,
    /// Whether the engine killed the agent because it exceeded its memory limit.
    pub out_of_memory: bool,
    /// The engine's explanation, if any.
    pub detail: Option<String>,
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.status {
            Some(status) => write!(f, "exited with status {status}")?,
            None => f.write_str("exited with unknown status")?,
        }
        if self.out_of_memory {
            f.write_str(", out of memory")?;
        }
        self.detail.as_ref().map_or(Ok(()), |detail| write!(f, " ({detail})"))
    }
}

/// The outcome of a stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stopped {
    /// The instance exited, before or during the stop, and was removed.
    Ended(Ended),
    /// The instance had never run, and was removed.
    NeverStarted,
    /// The instance did not exist.
    Gone,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_can_be_read_back_and_are_all_required() {
        let labels = Labels {
            owner: Owner { cluster: Uuid::from_u128(1), home: Uuid::from_u128(2) },
            space: Uuid::from_u128(3),
            generation: Generation { term: 4, n: 5 },
            config_hash: "abc".to_owned(),
        };
        let map = labels.to_map();
        assert_eq!(map.get("knot.generation").map(String::as_str), Some("4.5"));
        // Containers outlive versions, so these names never change.
        let names = ["cluster", "space", "home", "generation", "config-hash"];
        assert!(names.iter().all(|name| map.contains_key(&format!("knot.{name}"))));
        assert_eq!(Labels::from_map(&map), Some(labels));
        for key in map.keys() {
            let mut less = map.clone();
            less.remove(key);
            assert_eq!(Labels::from_map(&less), None, "without {key}");
        }
    }

    #[test]
    fn labels_of_the_first_release_are_read() {
        let id = Uuid::nil().to_string();
        let labels = [
            ("cluster", &*id),
            ("space", &id),
            ("home", &id),
            ("generation", "1.2"),
            ("revision", "abc"),
        ];
        let map = labels.map(|(key, value)| (format!("knot.{key}"), value.to_owned())).into();
        assert_eq!(Labels::from_map(&map).unwrap().config_hash, "abc");
    }

    #[test]
    fn volume_labels_match_only_their_own_id() {
        let owner = Owner { cluster: Uuid::from_u128(1), home: Uuid::from_u128(2) };
        let labels = owner.volume_labels(Uuid::from_u128(7));
        assert_eq!(Owner::of_volume(Uuid::from_u128(7), &labels), Some(owner));
        assert_eq!(Owner::of_volume(Uuid::from_u128(8), &labels), None);
    }
}
