//! Finds the jobs of spaces in Nomad, with their allocations.

use std::collections::HashMap;

use knot_engine::{Instance, InstanceId, Job, Labels, Platform, State};
use serde_json::Value;
use uuid::Uuid;

use super::{
    Nomad,
    api::{EngineResult, Failure},
    job::{self, Meta},
    model::Allocation,
    prefix,
};

/// A job of this cluster.
pub(super) struct NomadJob {
    pub(super) namespace: String,
    /// The complete job; null if it comes from a list.
    pub(super) json: Value,
    /// The job's index. The next registration must enforce it.
    pub(super) index: u64,
    /// Whether the job is stopped, by knot or by Nomad's operator.
    pub(super) stopped: bool,
    pub(super) meta: Meta,
    /// The allocations of the job's generation, oldest first. Only the first one can run the space:
    /// Nomad's replacements get an enrolment secret that is used up.
    pub(super) allocations: Vec<Allocation>,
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
        let allocations = self.of_generation(&meta, allocations).await?;
        Ok(Some(NomadJob { namespace: stub.namespace, json, index, stopped, meta, allocations }))
    }

    /// Returns the jobs of all spaces of the cluster, with two requests.
    pub(super) async fn survey(&self) -> EngineResult<Vec<NomadJob>> {
        let prefix = prefix(self.owner.cluster);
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
            let allocations = by_job.remove(&stub.id).unwrap_or_default();
            found.push(NomadJob {
                allocations: self.of_generation(&meta, allocations).await?,
                namespace: stub.namespace,
                json: Value::Null,
                index: stub.job_modify_index,
                stopped: stub.stop,
                meta,
            });
        }
        Ok(found)
    }

    /// Returns the result of [`Nomad::survey`] in the form that all shared engines have.
    pub(super) async fn all(&self) -> EngineResult<Vec<Job>> {
        let job = |found: NomadJob| Job {
            platform: Platform::Nomad,
            id: found.id(),
            state: found.state(),
            index: found.allocations.iter().map(|one| one.modify_index).fold(found.index, u64::max),
            desired_change: found.meta.desired_change,
            labels: found.meta.labels,
        };
        Ok(self.survey().await?.into_iter().map(job).collect())
    }

    /// Returns those of a job's allocations that belong to its current generation, oldest first.
    pub(super) async fn of_generation(
        &self,
        meta: &Meta,
        mut allocations: Vec<Allocation>,
    ) -> EngineResult<Vec<Allocation>> {
        let group = job::group(meta.labels.generation);
        allocations.retain(|allocation| allocation.task_group == group);
        allocations.sort_by_key(|allocation| allocation.create_index);
        for message in allocations.iter_mut().flat_map(Allocation::messages_mut) {
            self.hide_secrets(message);
        }
        self.resolve_doubts(&mut allocations).await?;
        Ok(allocations)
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
        let is_live = matches!(self.state(), Some(State::Created | State::Running));
        self.meta.labels.owner != labels.owner && (is_live || self.live().next().is_some())
    }

    /// Returns the allocations that may still run.
    pub(super) fn live(&self) -> impl Iterator<Item = &Allocation> {
        self.allocations.iter().filter(|allocation| !allocation.has_ended())
    }

    /// Returns whether a server of this cluster has stopped the job.
    pub(super) fn is_stopped_by_knot(&self) -> bool {
        self.stopped && !self.meta.should_run
    }

    /// Returns the job's instance; `None` if knot has stopped the job and nothing of it runs.
    pub(super) fn instance(&self) -> Option<Instance> {
        Some(Instance { id: self.id(), labels: self.meta.labels.clone(), state: self.state()? })
    }

    fn state(&self) -> Option<State> {
        let Some(first) = self.allocations.first() else {
            return (!self.stopped).then_some(State::Created);
        };
        match first.state(&self.meta.task) {
            _ if self.is_stopped_by_knot() && self.live().next().is_none() => None,
            State::Ended(mut ended) if self.stopped && self.meta.should_run => {
                ended.detail.get_or_insert_with(|| "its job was stopped in Nomad".to_owned());
                Some(State::Ended(ended))
            }
            state => Some(state),
        }
    }
}

/// Returns the index for the next blocking query. After Nomad's index has gone back, queries must
/// start without one.
pub(super) fn next_index(before: Option<u64>, latest: u64) -> Option<u64> {
    (latest > 0 && before.is_none_or(|before| before <= latest)).then_some(latest)
}
