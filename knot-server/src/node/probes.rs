//! Runs the probes. Each checks one thing that the server depends on, and reports its faults.

mod inodes;
mod open_files;

use tokio::task::JoinSet;

use super::Node;

/// Starts all probes. They run until the result is dropped.
pub(super) fn start(node: &Node) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    tasks.spawn(inodes::run(node.clone()));
    tasks.spawn(open_files::run(node.clone()));
    tasks
}
