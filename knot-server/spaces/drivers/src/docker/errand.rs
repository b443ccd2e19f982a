//! Errands: throwaway containers of the empty image, in which the agent's program carries out one task.

use std::time::Duration;

use knot_core::agent::{
    excerpt,
    trial::{ARGUMENT, Task},
};
use knot_engine::State;
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

use super::{
    Docker,
    container::{Container, Program, Role},
    empty,
    engine::{Client, EngineResult, Entry, POLL_INTERVAL, failure::refusal},
    scratch::Scratch,
};

/// How long a started errand may take to print its result.
const TIMEOUT: Duration = Duration::from_secs(40);
/// How much of its output is read, in bytes.
const MAX_OUTPUT: usize = 16 << 10;
const PROGRAM: &str = "/agent";

impl Docker {
    /// Creates the container of an errand in a network mode, but does not start it.
    pub(super) async fn errand(
        &self,
        client: &Client,
        role: Role<'_>,
        network: &str,
        task: &Task,
    ) -> EngineResult<Scratch> {
        let (image, task) = (empty::ensure(client).await?, serde_json::to_string(task)?);
        let program = Program::as_root(&[PROGRAM, ARGUMENT, &task]);
        let mut container = Container::new(role, &image, program, Vec::new());
        container.network = network.to_owned();
        let errand = self.create_scratch(client, &container).await?;
        let agent = [Entry::file(PROGRAM, 0o755, self.agent_for(client))];
        if let Err(failure) = client.unpack(&errand.name, "/", &agent).await {
            errand.remove(client).await;
            return Err(failure);
        }
        Ok(errand)
    }
}

/// Waits until a started errand has printed its result.
pub(super) async fn result<T: DeserializeOwned>(client: &Client, name: &str) -> EngineResult<T> {
    let late = |_| Err(refusal("a throwaway container has printed no result in time"));
    timeout(TIMEOUT, poll(client, name)).await.unwrap_or_else(late)
}

async fn poll<T: DeserializeOwned>(client: &Client, name: &str) -> EngineResult<T> {
    loop {
        // In this order, the output of a container that has ended is complete.
        let state = client.state(name).await?;
        let output = client.output(name, MAX_OUTPUT).await?;
        if let Some(result) = parse(&output) {
            return Ok(result);
        }
        match state {
            Some(State::Created | State::Running) => sleep(POLL_INTERVAL).await,
            Some(State::Ended(ended)) => {
                return Err(refusal(&format!(
                    "a throwaway container {ended}: {}",
                    excerpt(&output)
                )));
            }
            None => return Err(refusal("a throwaway container was removed")),
        }
    }
}

/// A runtime may add warnings to the output.
fn parse<T: DeserializeOwned>(output: &[u8]) -> Option<T> {
    output.split(|byte| *byte == b'\n').find_map(|line| serde_json::from_slice(line).ok())
}
