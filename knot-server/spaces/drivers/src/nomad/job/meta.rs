//! The metadata of a job: whose it is, and what it serves.

use std::collections::HashMap;

use knot_core::id::ChangeHash;
use knot_engine::Labels;
use serde_json::{Map, Value, json};
use uuid::Uuid;

use crate::nomad::values::put;

const TASK_KEY: &str = "knot_task";
const DESIRED_CHANGE_KEY: &str = "knot_desired_change";
const VOLUMES_KEY: &str = "knot_volumes";
const SHOULD_RUN_KEY: &str = "knot_should_run";
const GIVES_VOLUMES_KEY: &str = "knot_gives_volumes";

/// The metadata that identifies a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::nomad) struct Meta {
    pub(in crate::nomad) labels: Labels,
    /// The task that contains the agent.
    pub(in crate::nomad) task: String,
    /// The change of the space's `desired` field that the job serves.
    pub(in crate::nomad) desired_change: Option<ChangeHash>,
    /// The volumes that the job mounts.
    pub(in crate::nomad) volumes: Vec<Uuid>,
    /// Whether knot has last registered the job to run. If it is stopped, Nomad's operator did that.
    /// Jobs of release `ff38aad` do not say.
    pub(in crate::nomad) should_run: bool,
    /// Whether the volumes belong to the image's user once the agent's task has started.
    pub(in crate::nomad) gives_volumes: bool,
}

impl Meta {
    /// Reads metadata from Nomad; `None` if something is missing or invalid.
    pub(in crate::nomad) fn read(map: &HashMap<String, String>) -> Option<Self> {
        // Nomad turns metadata into environment variables, whose names cannot contain dots.
        let dotted = |(key, value): (&String, &String)| (key.replacen('_', ".", 1), value.clone());
        let list =
            |key| map.get(key).map_or("", String::as_str).split(',').filter(|s| !s.is_empty());
        let is_set = |key| map.get(key).is_some_and(|value| value == "true");
        Some(Self {
            should_run: is_set(SHOULD_RUN_KEY),
            gives_volumes: is_set(GIVES_VOLUMES_KEY),
            labels: Labels::from_map(&map.iter().map(dotted).collect())?,
            task: map.get(TASK_KEY)?.clone(),
            desired_change: map
                .get(DESIRED_CHANGE_KEY)
                .map(|hash| hash.parse())
                .transpose()
                .ok()?,
            volumes: list(VOLUMES_KEY).map(|id| Uuid::try_parse(id).ok()).collect::<Option<_>>()?,
        })
    }

    /// Reads the metadata of a complete job.
    pub(in crate::nomad) fn of_job(job: &Value) -> Option<Self> {
        let meta = job.get("Meta")?.as_object()?;
        let text =
            |(key, value): (&String, &Value)| Some((key.clone(), value.as_str()?.to_owned()));
        Self::read(&meta.iter().filter_map(text).collect())
    }

    pub(super) fn write(&self) -> Map<String, Value> {
        let mut map: Map<String, Value> = self
            .labels
            .to_map()
            .into_iter()
            .map(|(key, value)| (key.replacen('.', "_", 1), json!(value)))
            .collect();
        let volumes: Vec<_> = self.volumes.iter().map(Uuid::to_string).collect();
        map.insert(TASK_KEY.to_owned(), json!(self.task));
        if let Some(desired_change) = self.desired_change {
            map.insert(DESIRED_CHANGE_KEY.to_owned(), json!(desired_change.to_string()));
        }
        map.insert(VOLUMES_KEY.to_owned(), json!(volumes.join(",")));
        map.insert(SHOULD_RUN_KEY.to_owned(), json!(self.should_run.to_string()));
        map.insert(GIVES_VOLUMES_KEY.to_owned(), json!(self.gives_volumes.to_string()));
        map
    }
}

/// Marks a job as stopped, for this change.
pub(in crate::nomad) fn stop(job: &mut Value, desired_change: Option<ChangeHash>) {
    put(job, "Stop", json!(true));
    let Some(meta) = job.get_mut("Meta") else { return };
    put(meta, SHOULD_RUN_KEY, json!("false"));
    if let Some(desired_change) = desired_change {
        put(meta, DESIRED_CHANGE_KEY, json!(desired_change.to_string()));
    }
}
