//! Chooses the agent for an engine's machine, and refuses an engine that can run none.
//!
//! A machine may run the agent of another architecture with an emulator, as Docker Desktop does. No
//! engine says whether it has one, so the driver tries.

use std::time::Duration;

use knot_agent_binary::Architecture;
use knot_engine::{Instance, Progress, StartError, State};

use super::{
    Docker,
    engine::{Client, POLL_INTERVAL},
};

/// How long a container may take to fail. Engines report a start before they execute its program.
const TRIAL: Duration = Duration::from_secs(3);
/// How many bytes of a failed container's output to read.
const OUTPUT_BYTES: usize = 1_024;
/// The words of runc and crun for a program that the kernel cannot run.
const REFUSAL: &str = "exec format error";

/// The platforms of the agent and of an engine, which differ.
pub(super) struct Mismatch<'a> {
    agent: String,
    engine: &'a str,
}

impl<'a> Mismatch<'a> {
    /// Compares the agent's executable with an engine. Returns `None` if they match, or one is unknown.
    pub(super) fn of(agent: &[u8], client: &'a Client) -> Option<Self> {
        let agent = format!("linux/{}", Architecture::of(agent)?.engine);
        let engine = client.about.platform.as_deref()?;
        (agent != engine).then_some(Self { agent, engine })
    }

    /// Returns an error if the engine runs no Linux containers at all.
    pub(super) fn check_system(&self) -> Result<(), StartError> {
        if self.engine.starts_with("linux/") { Ok(()) } else { Err(self.error()) }
    }

    fn error(&self) -> StartError {
        let Self { agent, engine } = self;
        StartError::Agent {
            cause: format!(
                "it is built for {agent}, which this engine on {engine} cannot run; use an engine on \
                 {agent}, or give the space a home that has the engine's architecture"
            ),
        }
    }
}

/// Returns whether an engine's machine has an architecture, as Rust names it. One that does not say may have any.
pub(super) fn is_of(client: &Client, architecture: &str) -> bool {
    let name = if architecture == "aarch64" { "linux/arm64" } else { "linux/amd64" };
    client.about.platform.as_deref().is_none_or(|platform| platform == name)
}

impl Docker {
    /// Returns the agent for the engine's machine, whatever the image is for; or else the first agent.
    pub(super) fn agent_for(&self, client: &Client) -> &'static [u8] {
        let others = std::iter::once_with(self.other_agents).flatten().copied();
        let mut agents = [self.agent].into_iter().chain(others);
        agents.find(|agent| Mismatch::of(agent, client).is_none()).unwrap_or(self.agent)
    }

    /// Passes on the result of a start, unless the agent fails because of the mismatch. Then removes the
    /// container.
    pub(super) async fn try_emulation(
        &self,
        client: &Client,
        mismatch: &Mismatch<'_>,
        started: Result<Instance, StartError>,
        progress: &Progress,
    ) -> Result<Instance, StartError> {
        let is_refusal = |text: &str| text.to_ascii_lowercase().contains(REFUSAL);
        let instance = match started {
            Err(error) if is_refusal(&error.to_string()) => return Err(mismatch.error()),
            started => started?,
        };
        if tokio::time::timeout(TRIAL, exited(client, &instance.id.0)).await.is_err() {
            let Mismatch { agent, engine } = mismatch;
            progress.line(format!("the engine on {engine} emulates {agent} for the agent"));
            return Ok(instance);
        }
        let output = self.read_log(&instance.id.0, OUTPUT_BYTES).await.unwrap_or_default();
        if !is_refusal(&String::from_utf8_lossy(&output)) {
            return Ok(instance);
        }
        // If this fails, the next stop removes the container.
        client.remove(&instance.id.0).await.ok();
        Err(mismatch.error())
    }
}

/// Waits until a container has exited.
async fn exited(client: &Client, id: &str) {
    while !matches!(client.state(id).await, Ok(Some(State::Ended(_)))) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
