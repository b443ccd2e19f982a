//! Finds the jobs of spaces in Nomad, with their allocations.

use std::collections::HashMap;

use serde_json::Value;
use uuid::Uuid;

use super::{
    Nomad,
    api::{EngineResult, Failure},
    job::{self, Meta},
    model::Allocation,
};
use crate::drivers::{Instance, InstanceId, Job, Labels, Platform, State};

/// A job of this cluster.
pub(super) struct NomadJob {
    pub(super) namespace: String,
    pub(super) json: Value,
    /// The job's index. The next registration must enforce it.
    pub(super) index: u64,
    pub(super) stopped: bool,
    pub(super) meta: Meta,
    /// The newest allocation of the job's generation.
    pub(super) allocation: Option<Allocation>,
}

impl Nomad {
    /// Returns the job of a space, whichever namespace it is in.
    pub(super) async fn find(&self, space: Uuid) -> EngineResult<Option<NomadJob>> {
        let id = job::id(self.owner.cluster, space);
        let stubs = self.api.jobs(&id).await?;
        let Some(stub) = stubs.into_iter().find(|stub| stub.id == id) else { return Ok(None) };
        let Some(json) = self.api.job(&stub.namespace, &id).await? else { return Ok(None) };
        let Some(meta) = Meta::of_job(&json) else {
            return Err(Failure::Rejected(format!("job {id} exists, but its metadata is invalid")));
        };
        let allocations = self.api.allocations(&stub.namespace, &id, None).await?.value;
        let index = json.get("JobModifyIndex").and_then(Value::as_u64).unwrap_or(0);
        let stopped = json.get("Stop").and_then(Value::as_bool).unwrap_or(false);
        let allocation = newest(&meta, allocations);
        Ok(Some(NomadJob { namespace: stub.namespace, json, index, stopped, meta, allocation }))
    }

    /// Returns the jobs of all spaces of the cluster, with two requests.
    pub(super) async fn all(&self) -> EngineResult<Vec<Job>> {
        let prefix = job::prefix(self.owner.cluster);
        let jobs = self.api.jobs(&prefix).await?;
        let mut by_job: HashMap<String, Vec<Allocation>> = HashMap::new();
        for allocation in self.api.allocations_of_jobs(&prefix).await? {
            by_job.entry(allocation.job_id.clone()).or_default().push(allocation);
        }
        let mut found = Vec::new();
        for stub in jobs {
            let meta = stub.meta.as_ref().and_then(Meta::read);
            let Some(meta) = meta else {
                tracing::warn!(job = stub.id, "invalid metadata, job left alone");
                continue;
            };
            let allocation = newest(&meta, by_job.remove(&stub.id).unwrap_or_default());
            let state = state(stub.stop, &meta, allocation.as_ref());
            let of_allocation = allocation.map_or(0, |allocation| allocation.modify_index);
            let index = stub.job_modify_index.max(of_allocation);
            let Meta { labels, desired_change, .. } = meta;
            found.push(Job {
                platform: Platform::Nomad,
                id: InstanceId(stub.id),
                labels,
                desired_change,
                state,
                index,
            });
        }
        Ok(found)
    }

    /// Returns the instances of this server among these jobs.
    pub(super) fn own_instances(&self, jobs: &[Job]) -> Vec<Instance> {
        let own_instances = jobs.iter().filter(|job| job.labels.owner == self.owner);
        own_instances.filter_map(Job::instance).collect()
    }

    /// Checks that this server holds the change that the job serves. The error names whose job it
    /// is.
    pub(super) async fn may_change(&self, found: &NomadJob) -> Result<(), String> {
        let Meta { labels, desired_change, .. } = &found.meta;
        match desired_change {
            Some(change) if !self.desired_changes.holds(labels.space, *change).await => {
                Err(labels.to_string())
            }
            _ => Ok(()),
        }
    }
}

impl NomadJob {
    pub(super) fn id(&self) -> InstanceId {
        let Labels { owner, space, .. } = &self.meta.labels;
        InstanceId(job::id(owner.cluster, *space))
    }

    /// Returns whether the job runs, or is about to run, for another home.
    pub(super) fn runs_for_other_home(&self, labels: &Labels) -> bool {
        let is_live =
            self.instance().is_some_and(|instance| !matches!(instance.state, State::Ended(_)));
        self.meta.labels.owner != labels.owner && is_live
    }

    /// Returns the job's instance; `None` if the job was stopped and nothing of it runs.
    pub(super) fn instance(&self) -> Option<Instance> {
        let state = state(self.stopped, &self.meta, self.allocation.as_ref())?;
        Some(Instance { id: self.id(), labels: self.meta.labels.clone(), state })
    }
}

fn state(stopped: bool, meta: &Meta, allocation: Option<&Allocation>) -> Option<State> {
    match allocation.map(|allocation| allocation.state(&meta.task)) {
        None if stopped => None,
        Some(State::Ended(_)) if stopped => None,
        None => Some(State::Created),
        state => state,
    }
}

/// Returns the newest allocation of the job's current generation.
pub(super) fn newest(meta: &Meta, allocations: Vec<Allocation>) -> Option<Allocation> {
    let group = job::group(meta.labels.generation);
    let current = allocations.into_iter().filter(|allocation| allocation.task_group == group);
    current.max_by_key(|allocation| allocation.create_index)
}

/// Returns the index for the next blocking query. After Nomad's index has gone back, queries must
/// start without one.
pub(super) fn next_index(before: Option<u64>, latest: u64) -> Option<u64> {
    (latest > 0 && before.is_none_or(|before| before <= latest)).then_some(latest)
}
