//! Nomad's nodes: what they offer, and what becomes of a space whose node is silent.
//!
//! Nomad cannot tell a dead node from one that it merely cannot reach. So what ran there counts as
//! running, until the node reports its end or an admin gives the node up.
//! Terminals, SSH and ports keep working there for as long as the containers reach a knot server.
//!
//! The server that receives such a request purges the node itself, and leaves the restarts to the
//! homes.

use std::collections::HashMap;

use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    Nomad,
    api::{EngineResult, Failure, optional},
    model::Allocation,
};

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
