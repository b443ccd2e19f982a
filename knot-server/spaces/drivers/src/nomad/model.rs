//! Nomad's responses, as far as they are used.

use std::collections::{BTreeMap, HashMap};

use knot_engine::{Ended, State};
use serde::Deserialize;

/// A job in a list.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct JobStub {
    #[serde(rename = "ID")]
    pub(super) id: String,
    #[serde(default)]
    pub(super) namespace: String,
    #[serde(default)]
    pub(super) stop: bool,
    #[serde(default)]
    pub(super) meta: Option<HashMap<String, String>>,
    #[serde(default)]
    pub(super) job_modify_index: u64,
}

/// The response to a registration.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Registered {
    #[serde(default)]
    pub(super) job_modify_index: u64,
}

/// The placement of a job's group on a node.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Allocation {
    #[serde(rename = "ID")]
    pub(super) id: String,
    #[serde(default)]
    pub(super) namespace: String,
    #[serde(rename = "JobID", default)]
    pub(super) job_id: String,
    #[serde(default)]
    pub(super) task_group: String,
    #[serde(rename = "NodeID", default)]
    pub(super) node_id: String,
    #[serde(default)]
    pub(super) node_name: String,
    #[serde(default)]
    pub(super) client_status: String,
    #[serde(default)]
    desired_status: String,
    #[serde(default)]
    desired_description: String,
    #[serde(default)]
    desired_transition: Transition,
    #[serde(default)]
    pub(super) task_states: Option<BTreeMap<String, TaskState>>,
    #[serde(default)]
    pub(super) create_index: u64,
    #[serde(default)]
    pub(super) modify_index: u64,
    /// In nanoseconds, by the clock of Nomad's server.
    #[serde(default)]
    pub(super) create_time: i64,
    /// Whether the node was given up, or has come back without the allocation. Nomad never learns how
    /// such an allocation ended.
    #[serde(skip)]
    pub(super) is_abandoned: bool,
}

/// What Nomad has been asked to do with an allocation.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Transition {
    #[serde(default)]
    migrate: Option<bool>,
}

/// The state of a task on its node.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct TaskState {
    #[serde(default)]
    pub(super) state: String,
    #[serde(default)]
    pub(super) failed: bool,
    #[serde(default)]
    restarts: u64,
    #[serde(default)]
    pub(super) events: Option<Vec<TaskEvent>>,
}

/// An event of a task.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct TaskEvent {
    #[serde(rename = "Type", default)]
    pub(super) kind: String,
    /// In nanoseconds, by the node's clock.
    #[serde(default)]
    pub(super) time: i64,
    #[serde(default)]
    pub(super) display_message: String,
    #[serde(default)]
    pub(super) fails_task: bool,
    #[serde(default)]
    pub(super) exit_code: i32,
    #[serde(default)]
    pub(super) signal: i32,
    #[serde(default)]
    pub(super) driver_error: String,
    #[serde(default)]
    pub(super) setup_error: String,
    #[serde(default)]
    pub(super) download_error: String,
    #[serde(default)]
    pub(super) validation_error: String,
    #[serde(default)]
    pub(super) details: Option<BTreeMap<String, String>>,
}

/// The scheduler's result for a job.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Evaluation {
    #[serde(default)]
    pub(super) status: String,
    #[serde(default)]
    pub(super) status_description: String,
    #[serde(default)]
    pub(super) job_modify_index: u64,
    #[serde(default)]
    pub(super) create_index: u64,
    #[serde(rename = "FailedTGAllocs", default)]
    pub(super) failed: Option<HashMap<String, Metric>>,
}

/// What the scheduler would do with a job.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Plan {
    #[serde(rename = "FailedTGAllocs", default)]
    pub(super) failed: Option<HashMap<String, Metric>>,
}

/// Why no node was suitable.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Metric {
    #[serde(default)]
    pub(super) constraint_filtered: Option<BTreeMap<String, u64>>,
    #[serde(default)]
    pub(super) dimension_exhausted: Option<BTreeMap<String, u64>>,
}

impl Allocation {
    /// Returns whether Nomad has lost sight of the allocation, so that it may or may not run.
    pub(super) fn is_in_doubt(&self) -> bool {
        let is_dead = self.tasks().next().is_some() && self.tasks().all(|(_, one)| one.is_dead());
        matches!(self.client_status.as_str(), "unknown" | "lost") && !is_dead && !self.is_abandoned
    }

    /// Returns whether nothing of the allocation can run any longer.
    pub(super) fn has_ended(&self) -> bool {
        !matches!(self.client_status.as_str(), "pending" | "running") && !self.is_in_doubt()
    }

    /// Returns whether the node has set up no task yet. It attaches and mounts CSI volumes first.
    pub(super) fn is_unprepared(&self) -> bool {
        let mut events = self.tasks().flat_map(|(_, task)| task.events());
        self.client_status == "pending"
            && events
                .all(|event| matches!(event.kind.as_str(), "Received" | "Killing" | "Signaling"))
    }

    /// Returns the messages that may quote a CSI plugin.
    pub(super) fn messages_mut(&mut self) -> impl Iterator<Item = &mut String> {
        let tasks = self.task_states.iter_mut().flat_map(BTreeMap::values_mut);
        let events = tasks.flat_map(|task| task.events.iter_mut().flatten());
        events.flat_map(|event| [&mut event.display_message, &mut event.setup_error])
    }

    /// Returns the tasks with their names.
    pub(super) fn tasks(&self) -> impl Iterator<Item = (&String, &TaskState)> {
        self.task_states.iter().flatten()
    }

    pub(super) fn task(&self, name: &str) -> Option<&TaskState> {
        self.task_states.as_ref()?.get(name)
    }

    /// Returns the state, according to the task that contains the agent.
    pub(super) fn state(&self, name: &str) -> State {
        match self.task(name) {
            _ if self.is_in_doubt() => State::Running,
            _ if self.has_ended() => State::Ended(self.ended(name)),
            // An agent cannot run twice, since its enrolment secret works once.
            Some(task) if task.is_dead() || task.restarts > 0 => State::Ended(self.ended(name)),
            Some(task) if task.state == "running" => State::Running,
            _ => State::Created,
        }
    }

    /// Returns how the first run of a task ended.
    fn ended(&self, name: &str) -> Ended {
        let events = self.task(name).map(TaskState::events).unwrap_or_default();
        let terminated = events.iter().find(|event| event.kind == "Terminated");
        let killed_for_memory = |event: &TaskEvent| {
            let detail = event.details.as_ref().and_then(|details| details.get("oom_killed"));
            detail.is_some_and(|killed| killed == "true")
        };
        let failure = self.failure(name).filter(|(task, _)| *task != name || terminated.is_none());
        let failure = failure.map(|(task, event)| format!("task `{task}`: {}", event.message()));
        Ended {
            // If another task has failed, the agent's orderly exit must not hide that.
            status: terminated.filter(|_| failure.is_none()).map(TaskEvent::status),
            out_of_memory: terminated.is_some_and(killed_for_memory),
            detail: self.interference(events).or(failure),
        }
    }

    /// Returns what Nomad or its operator has done to the allocation, if anything.
    fn interference(&self, events: &[TaskEvent]) -> Option<String> {
        let node = &self.node_name;
        if self.is_abandoned {
            Some(format!("its node {node} was given up as dead"))
        } else if let Some(event) = events.iter().find(|event| event.kind == "Restart Signaled") {
            Some(format!("Nomad restarted its task: {}", event.message()))
        } else if self.desired_transition.migrate == Some(true) {
            Some(format!("Nomad drained its node {node}, or an operator stopped its allocation"))
        } else if self.desired_status == "evict" || self.desired_description.contains("is lost") {
            Some(format!("Nomad ended it on node {node}: {}", self.desired_description))
        } else {
            None
        }
    }

    /// Returns the task that has made the allocation fail, preferably `first`, and the event that says
    /// why.
    pub(super) fn failure(&self, first: &str) -> Option<(&str, &TaskEvent)> {
        let failed = self.tasks().filter(|(_, task)| task.failed);
        let causes = failed.filter_map(|(name, task)| Some((name.as_str(), task.cause()?)));
        causes.min_by_key(|(name, event)| (event.error().is_none(), *name != first))
    }
}

impl TaskState {
    /// Returns the newest events, oldest first.
    pub(super) fn events(&self) -> &[TaskEvent] {
        self.events.as_deref().unwrap_or_default()
    }

    pub(super) fn has_started(&self) -> bool {
        self.events().iter().any(|event| event.kind == "Started")
    }

    fn is_dead(&self) -> bool {
        self.state == "dead"
    }

    /// Returns why a failed task has failed. The last event only says that it is not restarted.
    fn cause(&self) -> Option<&TaskEvent> {
        let newest = |is_cause: fn(&&TaskEvent) -> bool| self.events().iter().rev().find(is_cause);
        newest(|event| event.error().is_some())
            .or_else(|| newest(|event| event.fails_task && event.kind != "Not Restarting"))
            .or_else(|| newest(|event| event.kind == "Terminated"))
    }
}

impl TaskEvent {
    fn error(&self) -> Option<&String> {
        let errors =
            [&self.driver_error, &self.setup_error, &self.download_error, &self.validation_error];
        errors.into_iter().find(|error| !error.is_empty())
    }

    /// Returns the event's message, preferably that of an error.
    pub(super) fn message(&self) -> String {
        let shown = Some(&self.display_message).filter(|message| !message.is_empty());
        self.error().or(shown).unwrap_or(&self.kind).clone()
    }

    fn status(&self) -> i32 {
        if self.signal == 0 { self.exit_code } else { 128 + self.signal }
    }
}
