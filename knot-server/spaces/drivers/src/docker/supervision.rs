//! Services that start again when they end. The agent's program is the first process of their containers.

use knot_core::agent::workspace::{KEEPS_ENDING_LINE, RECOVERED_LINE, Restart, SUPERVISE};
use knot_engine::ServiceSpec;

use super::{agent::AGENT_PATH, image::Image};

pub(super) fn is_wanted(spec: &ServiceSpec) -> bool {
    spec.container.restart != Restart::Never
}

/// Returns the program of a service or its supervisor, with the arguments.
pub(super) fn command(spec: &ServiceSpec, image: &Image) -> Vec<String> {
    let policy = serde_json::to_string(&spec.container.restart).ok().filter(|_| is_wanted(spec));
    let supervisor = policy.map(|policy| [AGENT_PATH.to_owned(), SUPERVISE.to_owned(), policy]);
    supervisor.into_iter().flatten().chain(image.command_of(spec)).collect()
}

/// Returns whether the last output of a service says that it keeps ending.
pub(super) fn keeps_ending(output: &[u8]) -> bool {
    let output = String::from_utf8_lossy(output);
    output.rfind(KEEPS_ENDING_LINE) > output.rfind(RECOVERED_LINE)
}
