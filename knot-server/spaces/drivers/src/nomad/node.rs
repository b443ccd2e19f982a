//! Nomad's nodes: what they offer, and what becomes of a space whose node is silent.
//!
//! Nomad cannot tell a dead node from one that it merely cannot reach. So what ran there counts as
//! running, until the node reports its end or an admin gives the node up.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use knot_core::{
    clock::Timestamp,
    model::{EngineNode, NodeTrouble},
};
use knot_reconciler::drivers::Platform;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    Nomad,
    api::{EngineResult, Failure, optional},
    found::NomadJob,
    model::Allocation,
    prefix,
    volume::{Stored, attachments},
};

/// How long a node may wait for CSI volumes before that counts as a trouble.
const SLOW_ATTACHMENT: Duration = Duration::from_secs(45);

/// A machine that runs a Nomad client.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Node {
    #[serde(rename = "ID")]
    pub(super) id: String,
    pub(super) name: String,
    status: String,
    drain: bool,
    scheduling_eligibility: String,
    attributes: Option<HashMap<String, String>>,
    node_resources: Option<Resources>,
    reserved_resources: Option<Resources>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Resources {
    cpu: Cpu,
    memory: Memory,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Cpu {
    /// In megahertz, of all cores together.
    cpu_shares: u64,
    total_cpu_cores: u64,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
struct Memory {
    #[serde(rename = "MemoryMB")]
    mebibytes: u64,
}

impl Node {
    pub(super) fn is_silent(&self) -> bool {
        self.status != "ready"
    }

    /// Returns why the node takes no new allocations, if it does not.
    pub(super) fn obstacle(&self) -> Option<&'static str> {
        if self.is_silent() {
            Some("does not respond")
        } else if self.drain {
            Some("is being drained")
        } else {
            (self.scheduling_eligibility != "eligible").then_some("is drained or not eligible")
        }
    }

    /// Returns the megahertz for which a task gets the time of one core.
    pub(super) fn core_speed(&self) -> Option<u64> {
        let (all, reserved) =
            (self.node_resources?.cpu, self.reserved_resources.unwrap_or_default());
        let usable = all.cpu_shares.saturating_sub(reserved.cpu.cpu_shares);
        usable.checked_div(all.total_cpu_cores).filter(|speed| *speed > 0)
    }

    /// Returns the architecture of the node's CPU, such as `arm64`.
    pub(super) fn architecture(self) -> Option<String> {
        self.attributes?.remove("cpu.arch")
    }

    /// Returns the memory for tasks, in MiB.
    pub(super) fn memory(&self) -> u64 {
        let [all, reserved] = [self.node_resources, self.reserved_resources]
            .map(|resources| resources.unwrap_or_default().memory.mebibytes);
        all.saturating_sub(reserved)
    }
}

/// Returns why nothing can be done on a silent node, and the remedy.
pub(super) fn silence(node: &str) -> String {
    format!(
        "its node {node} does not respond; wait for the node, or if it is dead, let an admin run \
         `knot space recover --node {node}`"
    )
}

/// Returns whether an allocation has been unprepared for too long.
fn is_held_up(allocation: &Allocation, now: Timestamp) -> bool {
    allocation.is_unprepared()
        && Timestamp(allocation.create_time / 1_000_000).plus(SLOW_ATTACHMENT) < now
}

/// Describes a node with the jobs that its trouble affects.
fn described(
    id: &str,
    name: &str,
    trouble: NodeTrouble,
    jobs: &[&NomadJob],
    volumes: &[Stored],
) -> EngineNode {
    let named = jobs.iter().filter_map(|job| {
        Some((job.meta.labels.space, attachments::named(volumes, &job.meta.volumes)?))
    });
    EngineNode {
        platform: Platform::Nomad.to_string(),
        id: id.to_owned(),
        name: name.to_owned(),
        trouble,
        spaces: jobs.iter().map(|job| job.meta.labels.space).collect(),
        volumes: named.collect(),
    }
}

/// Returns the nodes that wait for CSI volumes.
fn attaching(jobs: &[NomadJob], volumes: &[Stored], now: Timestamp) -> Vec<EngineNode> {
    let mut by_node = BTreeMap::<_, Vec<_>>::new();
    for job in jobs {
        if let Some(one) = job.live().find(|one| is_held_up(one, now))
            && attachments::named(volumes, &job.meta.volumes).is_some()
        {
            by_node.entry((&one.node_id, &one.node_name)).or_default().push(job);
        }
    }
    by_node
        .into_iter()
        .map(|((id, name), jobs)| described(id, name, NodeTrouble::Attaching, &jobs, volumes))
        .collect()
}

impl Nomad {
    /// Returns all nodes; `None` if the token may not read them.
    pub(super) async fn nodes(&self) -> EngineResult<Option<Vec<Node>>> {
        match self.api.get("v1/nodes", &[("resources", "true")]).await {
            Err(Failure::Forbidden(_)) => Ok(None),
            nodes => nodes.map(Some),
        }
    }

    /// Returns a node; `None` if it was given up.
    pub(super) async fn node(&self, id: &str) -> EngineResult<Option<Node>> {
        optional(self.api.get(&format!("v1/node/{id}"), &[]).await)
    }

    /// Returns whether the node of an allocation is known not to respond.
    pub(super) async fn is_on_silent_node(&self, allocation: &Allocation) -> bool {
        let node = self.node(&allocation.node_id).await;
        allocation.is_in_doubt() || matches!(node, Ok(Some(node)) if node.is_silent())
    }

    /// Marks the allocations in doubt that are known not to run.
    pub(super) async fn resolve_doubts(&self, allocations: &mut [Allocation]) -> EngineResult<()> {
        for allocation in allocations.iter_mut().filter(|one| one.is_in_doubt()) {
            allocation.is_abandoned = match self.node(&allocation.node_id).await {
                Ok(None) => true,
                Ok(Some(node)) if node.is_silent() => false,
                Ok(Some(_)) | Err(Failure::Forbidden(_)) => {
                    matches!(self.api.ask_client(allocation).await, Err(Failure::NotFound))
                }
                Err(failure) => return Err(failure),
            };
        }
        Ok(())
    }

    pub(super) async fn nodes_in_trouble(&self) -> EngineResult<Vec<EngineNode>> {
        let filter = [("filter", r#"Status != "ready" or DrainStrategy is not nil"#)];
        let nodes: Vec<Node> = self.api.get("v1/nodes", &filter).await?;
        let now = Timestamp::now();
        if nodes.is_empty() && !self.pending().await.iter().any(|one| is_held_up(one, now)) {
            return Ok(Vec::new());
        }
        let jobs = self.survey().await?;
        let volumes = match self.volumes(None).await {
            Err(Failure::Forbidden(_)) => Vec::new(),
            volumes => volumes?,
        };
        let troubled = nodes.iter().map(|node| {
            let there: Vec<_> =
                jobs.iter().filter(|job| job.live().any(|one| one.node_id == node.id)).collect();
            let trouble =
                if node.is_silent() { NodeTrouble::Silent } else { NodeTrouble::Draining };
            described(&node.id, &node.name, trouble, &there, &volumes)
        });
        Ok(troubled.chain(attaching(&jobs, &volumes, now)).collect())
    }

    /// Returns the cluster's pending allocations. If that fails, so does the list of jobs, which reports it.
    async fn pending(&self) -> Vec<Allocation> {
        let prefix = prefix(self.owner.cluster);
        let filter = format!(r#"ClientStatus == "pending" and JobID matches "^{prefix}""#);
        let query = [("namespace", "*"), ("filter", filter.as_str())];
        self.api.get("v1/allocations", &query).await.unwrap_or_default()
    }

    /// Removes a silent node from Nomad. Nothing else makes Nomad regard its allocations as lost. If
    /// the node comes back, it registers again and ends them.
    pub(super) async fn purge_node(&self, id: &str) -> EngineResult<()> {
        let Some(node) = self.node(id).await? else { return Ok(()) };
        if !node.is_silent() {
            return Err(Failure::Rejected("it responds again; nothing was changed".to_owned()));
        }
        let path = format!("v1/node/{id}/purge");
        optional(self.api.send::<Value>(Method::POST, &path, &[], &json!({})).await).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_download_is_not_taken_for_a_volume_that_does_not_attach() {
        let held_up = |status: &str, event: &str, seconds: i64| {
            let tasks = json!({ "space": { "Events": [{ "Type": event }] } });
            let allocation = json!({ "ID": "a", "ClientStatus": status, "TaskStates": tasks });
            is_held_up(&serde_json::from_value(allocation).unwrap(), Timestamp(seconds * 1_000))
        };
        assert!(held_up("pending", "Received", 60));
        assert!(!held_up("pending", "Received", 5));
        assert!(!held_up("pending", "Driver", 60));
        assert!(!held_up("failed", "Received", 60));
    }
}
