//! Builds the Nomad job for a generation of a space. The agent runs in one of the job's tasks.
//!
//! All generations of a space use the same job id. So Nomad's compare-and-set works between servers
//! that want different things for the space. The group with the agent is named after the
//! generation, which shows to which generation an allocation belongs.

mod helper;

use std::collections::HashMap;

use knot_core::{
    agent::COMMAND_VARIABLE,
    generation::Generation,
    id::ChangeHash,
    model::{Port, PullPolicy},
};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use super::{
    Settings,
    archive::Archive,
    volume::{self, Kind},
};
use crate::drivers::{InstanceSpec, Labels, MilliCpus, Owner, StartError};

/// The task in a job that is built from a template's fields.
const TASK: &str = "agent";
/// Where the archive is unpacked, below the task's directory.
const AGENT_DIRECTORY: &str = "local/knot";
const TASK_KEY: &str = "knot_task";
const DESIRED_CHANGE_KEY: &str = "knot_desired_change";
const VOLUMES_KEY: &str = "knot_volumes";
/// In a template's job, the key and value in the `meta` of the task that gets the agent.
const AGENT_TASK_META: (&str, &str) = ("knot", "agent");
/// Time between SIGTERM and SIGKILL, in nanoseconds. By default, nodes allow no more than half a
/// minute.
const KILL_TIMEOUT: u64 = 30_000_000_000;

/// The metadata that identifies a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Meta {
    pub(super) labels: Labels,
    /// The task that contains the agent.
    pub(super) task: String,
    /// The change of the space's `desired` field that the job serves.
    pub(super) desired_change: Option<ChangeHash>,
    /// The volumes that the job mounts.
    pub(super) volumes: Vec<Uuid>,
}

impl Meta {
    /// Reads metadata from Nomad; `None` if something is missing or invalid.
    pub(super) fn read(map: &HashMap<String, String>) -> Option<Self> {
        // Nomad turns metadata into environment variables, whose names cannot contain dots.
        let dotted = |(key, value): (&String, &String)| (key.replacen('_', ".", 1), value.clone());
        let list =
            |key| map.get(key).map_or("", String::as_str).split(',').filter(|s| !s.is_empty());
        Some(Self {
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
    pub(super) fn of_job(job: &Value) -> Option<Self> {
        let meta = job.get("Meta")?.as_object()?;
        let text =
            |(key, value): (&String, &Value)| Some((key.clone(), value.as_str()?.to_owned()));
        Self::read(&meta.iter().filter_map(text).collect())
    }

    fn write(&self) -> Map<String, Value> {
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
        map
    }
}

/// Returns the prefix of the ids of all jobs and volumes of a cluster.
pub(super) fn prefix(cluster: Uuid) -> String {
    let cluster = cluster.simple().to_string();
    format!("knot-{}-", cluster.get(16..).unwrap_or(&cluster))
}

/// Returns the id of a space's job.
pub(super) fn id(cluster: Uuid, space: Uuid) -> String {
    format!("{}{space}", prefix(cluster))
}

/// Returns the name of the group that contains a generation's agent.
pub(super) fn group(generation: Generation) -> String {
    format!("knot-{}-{}", generation.term, generation.n)
}

/// Builds the job of a generation, from the template's own job if it has one.
pub(super) fn build(
    spec: &InstanceSpec,
    owner: Owner,
    namespace: &str,
    settings: &Settings,
    agent: &Archive,
    parsed: Option<Value>,
) -> Result<Value, StartError> {
    let builder = JobBuilder { spec, owner, settings, agent };
    let mut job = match parsed {
        Some(job) => job,
        None => builder.convert_fields()?,
    };
    let task = builder.add_agent(&mut job)?;
    if spec.launch.helper {
        helper::reduce(&mut job, &group(spec.launch.generation), &task);
    }
    let meta = Meta {
        labels: spec.labels(owner),
        task,
        desired_change: spec.desired_change,
        volumes: spec.mounts.iter().map(|mount| mount.volume.id).collect(),
    };
    let job_object = object(&mut job)?;
    let all = object(job_object.entry("Meta").or_insert_with(|| json!({})))?;
    all.extend(meta.write());
    let id = id(owner.cluster, spec.launch.space);
    job_object.insert("ID".to_owned(), json!(id));
    job_object.insert("Name".to_owned(), json!(format!("{} ({id})", spec.slug(40))));
    job_object.insert("Namespace".to_owned(), json!(namespace));
    job_object.insert("Stop".to_owned(), json!(false));
    if let Some(region) = &settings.region {
        job_object.insert("Region".to_owned(), json!(region));
    }
    Ok(job)
}

/// Marks a job as stopped, for this change.
pub(super) fn stop(job: &mut Value, desired_change: Option<ChangeHash>) {
    put(job, "Stop", json!(true));
    if let (Some(desired_change), Some(meta)) = (desired_change, job.get_mut("Meta")) {
        put(meta, DESIRED_CHANGE_KEY, json!(desired_change.to_string()));
    }
}

struct JobBuilder<'a> {
    spec: &'a InstanceSpec,
    owner: Owner,
    settings: &'a Settings,
    agent: &'a Archive,
}

impl JobBuilder<'_> {
    /// Builds a job with one task of Nomad's `docker` driver.
    fn convert_fields(&self) -> Result<Value, StartError> {
        let spec = self.spec;
        if spec.image.is_empty() {
            return Err(invalid_job("the template has neither an image nor a job"));
        }
        let label = |port: &Port| format!("p{}", port.number);
        let (dropped, added): (Vec<_>, Vec<_>) =
            spec.capabilities.iter().partition(|capability| capability.starts_with('-'));
        let dropped: Vec<_> =
            dropped.iter().map(|capability| capability.trim_start_matches('-')).collect();
        let mut config = json!({
            "image": spec.image, "hostname": spec.slug(63), "pids_limit": spec.process_limit(),
        });
        let mut add = |key: &str, value: Value| put(&mut config, key, value);
        if let Some(network) = &spec.network {
            add("network_mode", json!(network));
        }
        if spec.pull == Some(PullPolicy::Always) {
            add("force_pull", json!(true));
        }
        if let Some(bytes) = spec.shared_memory(None) {
            add("shm_size", json!(bytes));
        }
        if !spec.allow_sudo {
            add("security_opt", json!(["no-new-privileges"]));
        }
        if !spec.published.is_empty() {
            add("ports", spec.published.iter().map(label).collect());
        }
        if !added.is_empty() {
            add("cap_add", json!(added));
        }
        if !dropped.is_empty() {
            add("cap_drop", json!(dropped));
        }
        if !spec.devices.is_empty() {
            add("devices", spec.devices.iter().map(|device| device_config(device)).collect());
        }
        if !spec.bind_mounts.is_empty() {
            let bind_mounts = spec.bind_mounts.iter().map(|bind_mount| {
                json!({
                    "type": "bind", "source": bind_mount.source, "target": bind_mount.path,
                    "readonly": bind_mount.read_only,
                })
            });
            add("mount", bind_mounts.collect());
        }
        if let Some(registry) = &spec.registry {
            add("auth", json!([{ "username": registry.user, "password": registry.password }]));
        }
        if let Some(MilliCpus(_)) = spec.cpus {
            add("cpu_hard_limit", json!(true));
        }
        let reserved: Vec<_> = spec
            .published
            .iter()
            .map(|port| json!({ "Label": label(port), "Value": port.published, "To": port.number }))
            .collect();
        let networks =
            if reserved.is_empty() { json!([]) } else { json!([{ "ReservedPorts": reserved }]) };
        Ok(json!({
            "Type": "batch",
            "Datacenters": self.settings.datacenters,
            "TaskGroups": [{
                "Name": TASK, "Count": 1, "Networks": networks,
                "Tasks": [{
                    "Name": TASK, "Driver": "docker", "Config": config,
                    "Resources": self.resources(),
                    "LogConfig": { "MaxFiles": 2, "MaxFileSizeMB": 2 },
                }],
            }],
        }))
    }

    /// Returns the task's resources. A thousandth of a CPU counts as one of Nomad's megahertz.
    fn resources(&self) -> Value {
        let mut resources = json!({});
        if let Some(MilliCpus(milli)) = self.spec.cpus {
            put(&mut resources, "CPU", json!(milli));
        }
        if let Some(bytes) = self.spec.memory {
            put(&mut resources, "MemoryMB", json!(bytes.div_ceil(1 << 20)));
        }
        resources
    }

    /// Adds the agent, its settings and the volumes to the right task. Returns the task's name.
    fn add_agent(&self, job: &mut Value) -> Result<String, StartError> {
        for kind in ["Periodic", "ParameterizedJob"] {
            if job.get(kind).is_some_and(|block| !block.is_null()) {
                return Err(invalid_job(
                    "a periodic or parameterized job does not run when it is registered",
                ));
            }
        }
        let groups = job.get_mut("TaskGroups").and_then(Value::as_array_mut);
        let groups = groups.ok_or_else(|| invalid_job("it has no group"))?;
        let chosen = groups.iter().position(has_chosen_task).unwrap_or(0);
        let group = groups.get_mut(chosen).ok_or_else(|| invalid_job("it has no group"))?;
        let group = object(group)?;
        group.insert("Name".to_owned(), json!(self::group(self.spec.launch.generation)));
        group.insert("Count".to_owned(), json!(1));
        // The home decides when a space starts, not the engine.
        let never =
            json!({ "Attempts": 0, "Mode": "fail", "Interval": 60_000_000_000_u64, "Delay": 0 });
        group.insert("RestartPolicy".to_owned(), never.clone());
        group.insert("ReschedulePolicy".to_owned(), json!({ "Attempts": 0, "Unlimited": false }));
        let mut volume_mounts = Vec::new();
        let volumes = object(group.entry("Volumes").or_insert_with(|| json!({})))?;
        for (number, mount) in self.spec.mounts.iter().enumerate() {
            let label = format!("knot{number}");
            let source = volume::name(self.owner, mount.volume.id);
            let mut request = Kind::of(&mount.volume).request(&source);
            put(&mut request, "Name", json!(label));
            volumes.insert(label.clone(), request);
            volume_mounts
                .push(json!({ "Volume": label, "Destination": mount.path, "ReadOnly": false }));
        }
        let tasks = group.get_mut("Tasks").and_then(Value::as_array_mut);
        let tasks = tasks.ok_or_else(|| invalid_job("its group has no task"))?;
        let main = tasks.iter().position(is_chosen).or_else(|| {
            tasks.iter().position(|task| task.get("Lifecycle").is_none_or(Value::is_null))
        });
        let task = main.and_then(|at| tasks.get_mut(at));
        let task = object(task.ok_or_else(|| invalid_job("its group has no task"))?)?;
        task.insert("RestartPolicy".to_owned(), never);
        task.insert("KillSignal".to_owned(), json!("SIGTERM"));
        task.insert("KillTimeout".to_owned(), json!(KILL_TIMEOUT));
        list(task, "VolumeMounts")?.extend(volume_mounts);
        list(task, "Artifacts")?.push(self.artifact());
        let command = self.run_agent(task)?;
        let environment = self.spec.full_environment(self.owner).map_err(|error| {
            invalid_job(&format!("writing the agent's settings failed: {error}"))
        })?;
        let all = object(task.entry("Env").or_insert_with(|| json!({})))?;
        all.extend(environment.into_iter().map(|(name, value)| (name, json!(value))));
        all.insert(COMMAND_VARIABLE.to_owned(), json!(json!(command).to_string()));
        let name = task.get("Name").and_then(Value::as_str);
        name.map(str::to_owned).ok_or_else(|| invalid_job("its task has no name"))
    }

    fn artifact(&self) -> Value {
        let url = self.agent.url(&self.settings.agent_url);
        json!({
            "GetterSource": url, "GetterMode": "any", "RelativeDest": format!("{AGENT_DIRECTORY}/"),
            "GetterOptions": { "checksum": self.agent.checksum(), "archive": "tar.gz" },
        })
    }

    /// Makes the agent the task's program. Returns the command that the agent must run: the
    /// template's, or else the one that the task had.
    fn run_agent(&self, task: &mut Map<String, Value>) -> Result<Vec<String>, StartError> {
        let driver = task.get("Driver").and_then(Value::as_str).unwrap_or_default().to_owned();
        let config = object(task.entry("Config").or_insert_with(|| json!({})))?;
        let mut words = Vec::new();
        for key in ["entrypoint", "command", "args"] {
            match config.remove(key) {
                Some(Value::String(word)) => words.push(word),
                Some(Value::Array(list)) => {
                    words.extend(list.iter().filter_map(|word| word.as_str().map(str::to_owned)));
                }
                _ => {}
            }
        }
        match driver.as_str() {
            // A container has its task's directory at /local.
            "docker" | "podman" => {
                config
                    .insert("entrypoint".to_owned(), json!([format!("/{AGENT_DIRECTORY}/agent")]));
            }
            "exec" | "raw_exec" | "exec2" => {
                config.insert("command".to_owned(), json!(format!("{AGENT_DIRECTORY}/agent")));
            }
            other => {
                return Err(invalid_job(&format!(
                    "its task uses the driver `{other}`: expected docker, podman, exec, exec2 or \
                     raw_exec"
                )));
            }
        }
        Ok(if self.spec.command.is_empty() { words } else { self.spec.command.clone() })
    }
}

fn has_chosen_task(group: &Value) -> bool {
    let tasks = group.get("Tasks").and_then(Value::as_array);
    tasks.is_some_and(|tasks| tasks.iter().any(is_chosen))
}

fn is_chosen(task: &Value) -> bool {
    let meta = task.get("Meta").and_then(|meta| meta.get(AGENT_TASK_META.0));
    meta.and_then(Value::as_str) == Some(AGENT_TASK_META.1)
}

fn device_config(device: &str) -> Value {
    let mut parts = device.split(':');
    let host = parts.next().unwrap_or(device);
    json!({
        "host_path": host,
        "container_path": parts.next().unwrap_or(host),
        "cgroup_permissions": parts.next().unwrap_or("rwm"),
    })
}

/// Sets a key of an object.
pub(super) fn put(object: &mut Value, key: &str, value: Value) {
    if let Some(object) = object.as_object_mut() {
        object.insert(key.to_owned(), value);
    }
}

fn object(value: &mut Value) -> Result<&mut Map<String, Value>, StartError> {
    if value.is_null() {
        *value = json!({});
    }
    value
        .as_object_mut()
        .ok_or_else(|| invalid_job("it does not have the structure of a Nomad job"))
}

fn list<'a>(map: &'a mut Map<String, Value>, key: &str) -> Result<&'a mut Vec<Value>, StartError> {
    let value = map.entry(key).or_insert_with(|| json!([]));
    if value.is_null() {
        *value = json!([]);
    }
    value.as_array_mut().ok_or_else(|| invalid_job("it does not have the structure of a Nomad job"))
}

fn invalid_job(cause: &str) -> StartError {
    StartError::Job { cause: cause.to_owned() }
}
