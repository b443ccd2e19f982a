//! Explains which engines do not work, and which of their nodes. These are pure functions.

use std::collections::{BTreeMap, BTreeSet};

use knot_api::counted;
use knot_core::model::{EngineNode, NodeTrouble};

use super::{
    Overview, ServerOverview,
    finding::{Finding, SILENT_NODE, problem, warning},
};

impl Overview {
    /// Returns the nodes with a trouble, each once, although all servers that share an engine see it.
    fn nodes(&self, trouble: NodeTrouble) -> Vec<&EngineNode> {
        let online = self.servers.iter().filter(|server| server.is_online());
        let nodes = online.flat_map(|server| &server.status.nodes);
        let nodes = nodes.filter(|node| node.trouble == trouble);
        let nodes: BTreeMap<_, _> = nodes.map(|node| ((&node.name, &node.id), node)).collect();
        nodes.into_values().collect()
    }

    /// Returns the nodes that do not respond and may run spaces.
    #[doc(hidden)]
    pub fn silent_nodes(&self) -> Vec<&EngineNode> {
        self.nodes(NodeTrouble::Silent)
    }

    pub(super) fn of_nodes(&self) -> Vec<Finding> {
        let silent = self.silent_nodes().into_iter().map(|EngineNode { name, spaces, .. }| {
            problem(
                format!("{SILENT_NODE}{name}"),
                format!("Nomad's node {name} does not respond."),
                format!("{} on it cannot stop or restart.", counted(spaces.len(), "space")),
                format!(
                    "Start its Nomad client. If the machine is dead, run \
                     `knot space recover --node {name}`."
                ),
            )
        });
        let draining = self.nodes(NodeTrouble::Draining).into_iter().map(|node| {
            warning(
                format!("draining-node/{}", node.name),
                format!("Nomad's node {} is being drained.", node.name),
                format!("{} on it will be stopped.", counted(node.spaces.len(), "space")),
                "Restart spaces when it suits their users. Those with host volumes need this node.",
            )
        });
        silent.chain(draining).collect()
    }
}

impl ServerOverview {
    pub(super) fn of_engines(&self) -> Vec<Finding> {
        let Self { name, status, without_engine, .. } = self;
        let platforms: BTreeSet<_> =
            without_engine.keys().chain(status.engine_faults.keys()).collect();
        let finding = |platform: &String| {
            let key = format!("{}engine/{platform}", self.key_prefix());
            let effect = match without_engine.get(platform) {
                Some(count) => format!("{} should run on it.", counted(*count, "space")),
                None => "No space can start on it.".to_owned(),
            };
            let Some(error) = status.engine_faults.get(platform) else {
                let what = format!("The {platform} engine of {name} does not respond.");
                let remedy = "Start the engine, and check that the server may use it.";
                return problem(key, what, effect, remedy);
            };
            // The error of a driver ends with its remedy.
            let (cause, remedy) = error.rsplit_once("; ").unwrap_or((error, "check the engine"));
            let remedy = format!(
                "{}. The server's settings for it are in the section `[{platform}]`.",
                capitalised(remedy)
            );
            if status.platforms.contains(platform) {
                let what = format!("The {platform} engine of {name} works only in part: {cause}.");
                return warning(key, what, "The server cannot choose or watch its nodes.", remedy);
            }
            let what = format!("The {platform} engine of {name} does not work: {cause}.");
            problem(key, what, effect, remedy)
        };
        platforms.into_iter().map(finding).collect()
    }
}

fn capitalised(text: &str) -> String {
    let mut characters = text.chars();
    characters.next().into_iter().flat_map(char::to_uppercase).chain(characters).collect()
}
