//! Decides in which namespace and on which node a space runs, and creates its volumes there.
//!
//! Nomad's scheduler chooses the node whenever it can. It cannot if the space needs a new host volume,
//! which must exist before the job, or if a CPU means different megahertz on different nodes. Then knot
//! proposes nodes to the scheduler, until it would accept one.
//!
//! The scheduler plans the job for one node after the other, so every constraint of the job counts.
//! Nodes with fewer host volumes for their memory come first.
//!
//! A CPU counts as the megahertz of one core of the node, or as 1,000 if the token may not read
//! nodes. `memory` is rounded up to whole MiB.

use std::{collections::VecDeque, time::Duration};

use knot_engine::{InstanceSpec, Mount, Platform, StartError, error::EngineErrorExt as _};
use serde_json::Value;
use tokio::time::Instant;

use super::{
    Nomad,
    api::Failure,
    cause,
    job::{self, Site},
    node::Node,
    volume::{Directory, Kind, Stored},
};
use crate::archive::Archive;

/// How long a space may take to appear on the node that was chosen for it.
const CHOICE_LIFETIME: Duration = Duration::from_secs(30);
/// Maximum number of choices to remember.
const MAX_CHOICES: usize = 256;
/// Maximum number of nodes that an error names.
const MAX_REASONS: usize = 5;
/// Nodes count as equally fast if the speeds of their cores differ by less than a twentieth.
const SPEED_TOLERANCE: u64 = 20;

/// The nodes that were chosen lately. The scheduler does not know yet what is about to start there.
#[derive(Default)]
pub(super) struct RecentChoices(VecDeque<(String, Instant)>);

impl RecentChoices {
    fn count(&self, node: &Node) -> usize {
        self.0.iter().filter(|(id, at)| *id == node.id && at.elapsed() < CHOICE_LIFETIME).count()
    }

    fn add(&mut self, node: &Node) {
        self.0.push_front((node.id.clone(), Instant::now()));
        self.0.truncate(MAX_CHOICES);
    }
}

/// Everything that a job needs from Nomad before it is built.
pub(super) struct Prepared {
    pub(super) site: Site,
    /// The template's own job.
    pub(super) parsed: Option<Value>,
    /// The volumes that the job mounts.
    pub(super) volumes: Vec<Stored>,
}

fn failed(failure: Failure) -> StartError {
    failure.into_error("find a place for the space").into()
}

/// Returns the volume of a mount. If two starts have each created one, the older one counts.
fn find<'a>(volumes: &'a [Stored], mount: &Mount) -> Option<&'a Stored> {
    volumes.iter().find(|stored| stored.volume == mount.volume.id)
}

impl Nomad {
    pub(super) async fn create_missing_volumes(
        &self,
        spec: &InstanceSpec,
    ) -> Result<(), StartError> {
        let volumes = self.volumes_for(spec).await?;
        if spec.mounts.iter().any(|mount| find(&volumes, mount).is_none()) {
            spec.check()?;
            self.prepare(spec).await?;
        }
        Ok(())
    }

    /// Provides the namespace and the volumes, and chooses the node if necessary.
    pub(super) async fn prepare(&self, spec: &InstanceSpec) -> Result<Prepared, StartError> {
        let nodes = self.nodes().await.map_err(failed)?;
        let mut all = self.volumes_for(spec).await?;
        let existing: Vec<_> =
            spec.mounts.iter().filter_map(|mount| Some((mount, find(&all, mount)?))).collect();
        for (_, stored) in &existing {
            self.finish_replacement(stored).await.map_err(failed)?;
        }
        let namespace = self.namespace_for(spec, &existing).await?;
        let parsed = match &spec.job {
            Some(hcl) => Some(self.parse(&namespace, hcl).await?),
            None => None,
        };
        let bound = node_of(&existing, nodes.as_deref())?;
        let usable = nodes.iter().flatten().filter(|node| node.obstacle().is_none());
        let usable: Vec<_> = usable.filter(|node| bound.is_none_or(|id| id == node.id)).collect();
        let agent = self.agent_for(&usable).await.map_err(failed)?;
        let mut site = Site::among(namespace, &usable, bound, agent);
        // A job that cannot be built must not leave volumes behind.
        let draft = self.job(spec, &site, parsed.clone())?;

        let missing = spec.mounts.iter().filter(|mount| find(&all, mount).is_none());
        let (host, csi): (Vec<_>, Vec<_>) =
            missing.partition(|mount| Kind::of(&mount.volume) == Kind::Host);
        for mount in &csi {
            self.create_volume(&site.namespace, &mount.volume, None).await?;
        }
        let needs_speed = spec.cpus.is_some() && spec.job.is_none() && differ_in_speed(&usable);
        if let Some(nodes) = &nodes
            && bound.is_none()
            && (needs_speed || !host.is_empty())
        {
            let mut choices = self.choices.lock().await;
            let order = preference(spec, nodes, &all, &choices);
            let node = self.choose(spec, &site.namespace, parsed.as_ref(), order, agent).await?;
            choices.add(node);
            site = Site::among(site.namespace, &[node], Some(&node.id), agent);
        }
        for mount in &host {
            let is_open = !job::runs_container(&draft);
            let directory = Directory { node: site.node.as_deref(), is_open };
            self.create_volume(&site.namespace, &mount.volume, Some(directory)).await?;
        }
        if !(host.is_empty() && csi.is_empty()) {
            all = self.volumes_for(spec).await?;
        }
        let volumes = spec.mounts.iter().map(|mount| find(&all, mount).cloned());
        let hidden = || failed(Failure::Forbidden("a new volume is not in its list".to_owned()));
        Ok(Prepared { site, parsed, volumes: volumes.collect::<Option<_>>().ok_or_else(hidden)? })
    }

    pub(super) fn job(
        &self,
        spec: &InstanceSpec,
        site: &Site,
        parsed: Option<Value>,
    ) -> Result<Value, StartError> {
        job::build(spec, self.owner, site, &self.settings, parsed)
    }

    /// Returns the first agent that one of the nodes can run. So spaces keep to the server's own
    /// architecture as long as Nomad has such nodes, and images need not exist for both.
    async fn agent_for(&self, nodes: &[&Node]) -> Result<&Archive, Failure> {
        if self.other_agents.is_empty() {
            return Ok(&self.agent);
        }
        let mut found = Vec::new();
        for listed in nodes {
            // The list of nodes omits their attributes.
            match self.node(&listed.id).await?.and_then(Node::architecture) {
                Some(own) if own == self.agent.architecture() => return Ok(&self.agent),
                other => found.extend(other),
            }
        }
        let fits = |agent: &&Archive| found.iter().any(|name| name == agent.architecture());
        Ok(self.other_agents.iter().find(fits).unwrap_or(&self.agent))
    }

    /// Returns all volumes of the cluster, unless the instance has none.
    async fn volumes_for(&self, spec: &InstanceSpec) -> Result<Vec<Stored>, StartError> {
        if spec.mounts.is_empty() {
            return Ok(Vec::new());
        }
        self.volumes(None).await.map_err(failed)
    }

    /// Returns the namespace of the existing volumes, since a job can use no others.
    async fn namespace_for(
        &self,
        spec: &InstanceSpec,
        existing: &[(&Mount, &Stored)],
    ) -> Result<String, StartError> {
        if let Some((_, first)) = existing.first() {
            if existing.iter().any(|(_, other)| other.namespace != first.namespace) {
                return Err(apart(existing, "in different namespaces", |one| Some(&one.namespace)));
            }
            return Ok(first.namespace.clone());
        }
        let namespace = self.namespace(spec);
        if self.settings.namespace_per_user && spec.user.is_some() {
            let put = self.api.put_namespace(&namespace, "Spaces of one knot user").await;
            put.map_err(|failure| failure.into_error("create the user's namespace"))?;
        }
        Ok(namespace)
    }

    /// Returns the first node on which the scheduler would place the space.
    async fn choose<'a>(
        &self,
        spec: &InstanceSpec,
        namespace: &str,
        parsed: Option<&Value>,
        nodes: Vec<&'a Node>,
        agent: &Archive,
    ) -> Result<&'a Node, StartError> {
        // The host volumes do not exist yet.
        let mut spec = spec.clone();
        spec.mounts.retain(|mount| Kind::of(&mount.volume) != Kind::Host);
        let id = job::id(self.owner.cluster, spec.launch.space);
        let (mut reasons, mut is_exhausted) = (Vec::new(), false);
        for node in nodes {
            if let Some(obstacle) = node.obstacle() {
                reasons.push(format!("{} {obstacle}", node.name));
                continue;
            }
            let site = Site::among(namespace.to_owned(), &[node], Some(&node.id), agent);
            let job = self.job(&spec, &site, parsed.cloned())?;
            let plan =
                self.api.plan(namespace, &id, &job).await.map_err(|failure| match failure {
                    Failure::Rejected(cause) => StartError::Job { cause },
                    failure => failed(failure),
                })?;
            match plan.failed.unwrap_or_default().values().next() {
                None => return Ok(node),
                Some(metric) => {
                    is_exhausted |= reasons.len() < MAX_REASONS && cause::is_exhausted(metric);
                    reasons.push(format!("{}: {}", node.name, cause::described(metric)))
                }
            }
        }
        reasons.truncate(MAX_REASONS);
        let reasons = Some(reasons.join(", ")).filter(|reasons| !reasons.is_empty());
        let reasons = reasons.unwrap_or_else(|| "it has no nodes".to_owned());
        Err(cause::of_refusal(&spec, reasons, is_exhausted))
    }
}

/// Returns the node to which existing host volumes bind a space. Fails if the space cannot start there.
fn node_of<'a>(
    existing: &[(&Mount, &'a Stored)],
    nodes: Option<&[Node]>,
) -> Result<Option<&'a str>, StartError> {
    let mut bound = existing.iter().filter_map(|(mount, one)| Some((mount, one.node.as_deref()?)));
    let Some((mount, id)) = bound.next() else { return Ok(None) };
    if bound.any(|(_, other)| other != id) {
        return Err(apart(existing, "on different nodes", |one| one.node.as_ref()));
    }
    let Some(nodes) = nodes else { return Ok(Some(id)) };
    let (node, obstacle) = match nodes.iter().find(|node| node.id == id) {
        Some(node) => (node.name.as_str(), node.obstacle()),
        None => (id, Some("was given up")),
    };
    let Some(obstacle) = obstacle else { return Ok(Some(id)) };
    Err(StartError::NoRoom {
        cause: format!(
            "its volume {} is on node {node}, which {obstacle}; start the space once the node is \
             back, or continue on another node with `knot backup restore`",
            mount.volume.name
        ),
    })
}

/// Returns the error that no job can use all of these volumes.
fn apart(
    existing: &[(&Mount, &Stored)],
    how: &str,
    place: fn(&Stored) -> Option<&String>,
) -> StartError {
    let places = existing
        .iter()
        .filter_map(|(mount, stored)| Some(format!("{}: {}", mount.volume.name, place(stored)?)));
    let cause = format!(
        "they are {how} ({}); detach one of them, or bring them together with `knot backup restore`",
        places.collect::<Vec<_>>().join(", ")
    );
    Platform::Nomad.unknown("mount the volumes", cause).into()
}

fn differ_in_speed(nodes: &[&Node]) -> bool {
    let speeds = || nodes.iter().filter_map(|node| node.core_speed());
    let (min, max) = (speeds().min().unwrap_or(0), speeds().max().unwrap_or(0));
    max - min > min / SPEED_TOLERANCE
}

/// Sorts the nodes for a space. Stopped spaces will come back to their volumes, so these count as load.
fn preference<'a>(
    spec: &InstanceSpec,
    nodes: &'a [Node],
    volumes: &[Stored],
    recent: &RecentChoices,
) -> Vec<&'a Node> {
    let mut nodes: Vec<_> = nodes.iter().collect();
    // Among equal nodes, each space begins with another one.
    let first = spec.launch.space.as_u128().checked_rem(nodes.len() as u128).unwrap_or(0);
    nodes.rotate_left(usize::try_from(first).unwrap_or(0));
    nodes.sort_by_cached_key(|node| {
        let count = volumes.iter().filter(|one| one.node.as_ref() == Some(&node.id)).count() as u64;
        (node.obstacle().is_some(), recent.count(node), (count << 30) / node.memory().max(1))
    });
    nodes
}
