//! Stops a container, and removes it.

use std::time::Duration;

use bollard::query_parameters::{
    RemoveContainerOptionsBuilder, RenameContainerOptionsBuilder, StopContainerOptionsBuilder,
};
use knot_core::agent::gate;
use knot_reconciler::drivers::{Ended, Instance, State, StopError, Stopped};
use tracing::warn;

use super::{
    Docker, MAX_GRACE, OPERATION_TIMEOUT, POLL_INTERVAL,
    failure::{is_status, with_timeout},
    find::{self, state},
    flavour::Client,
    lenient::inspect,
    names::{Claim, SystemName, gate_name},
    protocol::EngineResult,
};

/// How long a removal by something else may take.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);

impl Docker {
    /// Stops and removes a container. Also returns the last `bytes` of its output.
    pub(super) async fn bring_down(
        &self,
        instance: &Instance,
        grace: Duration,
        bytes: usize,
    ) -> Result<(Stopped, Vec<u8>), StopError> {
        let id = instance.id.0.as_str();
        let guard = self.locks.lock(instance.labels.space).await;
        let failed = |failure| StopError::from(self.flavour.engine("stop the container", failure));
        let client = self.client().await.map_err(failed)?;
        let Some(details) = inspect(&client, id).await.map_err(failed)? else {
            drop(guard);
            self.remove_unused_for(self.keep).await;
            return Ok((Stopped::Gone, Vec::new()));
        };
        let is_system = details.name.as_deref().and_then(SystemName::parse).is_some();
        let mut mounts = details.mounts.iter().flatten();
        let has_gate = mounts.any(|mount| mount.destination.as_deref() == Some(gate::DIRECTORY));
        let found = find::instance(id, details);
        // The container of a system outlasts its instances.
        if is_system
            && found
                .as_ref()
                .is_none_or(|found| found.labels.generation != instance.labels.generation)
        {
            return Ok((Stopped::Gone, Vec::new()));
        }
        instance.expect(found.as_ref().map(|found| &found.labels))?;
        self.stop_services(&client, instance, grace).await.map_err(failed)?;
        let stopped = match found.map(|found| found.state) {
            Some(State::Running) => {
                stop(&client, id, grace.min(MAX_GRACE)).await.map_err(failed)?
            }
            Some(State::Created) | None => Stopped::NeverStarted,
            Some(State::Ended(ended)) => {
                self.systems.distrust_agent(id);
                Stopped::Ended(ended)
            }
        };
        let output = match bytes {
            0 => Vec::new(),
            _ => self.read_log(id, bytes).await.unwrap_or_default(),
        };
        let removed = async {
            match is_system {
                true => dismiss(&client, id).await,
                false => remove(&client, id).await,
            }
        };
        let closed =
            async { if has_gate { remove(&client, &gate_name(id)).await } else { Ok(()) } };
        tokio::try_join!(removed, closed).map_err(failed)?;
        if has_gate {
            self.remove_gate_volume(&client, instance.labels.space).await;
        }
        drop(guard);
        self.remove_unused_for(self.keep).await;
        Ok((stopped, output))
    }
}

/// Stops a running container. The engine kills it after the grace period.
pub(super) async fn stop(client: &Client, id: &str, grace: Duration) -> EngineResult<Stopped> {
    let seconds = i32::try_from(grace.as_secs()).unwrap_or(i32::MAX);
    let options = StopContainerOptionsBuilder::new().t(seconds).build();
    let timeout = grace + OPERATION_TIMEOUT;
    let client_with_timeout = client.api.clone().with_timeout(timeout);
    if let Err(failure) =
        with_timeout(timeout, client_with_timeout.stop_container(id, Some(options.clone()))).await
    {
        if is_status(&failure, 404) {
            return Ok(Stopped::Gone);
        }
        // Podman also fails if it cannot clean up after a container that has ended.
        if let Ok(Some(State::Ended(ended))) = current_state(client, id).await {
            warn!(container = id, %failure, "the engine reported an error after a stop");
            return Ok(Stopped::Ended(ended));
        }
        // A paused container does not handle signals, and some engines refuse to stop it.
        with_timeout(OPERATION_TIMEOUT, client.api.unpause_container(id))
            .await
            .map_err(|_| failure)?;
        with_timeout(timeout, client_with_timeout.stop_container(id, Some(options))).await?;
    }
    Ok(match current_state(client, id).await? {
        Some(State::Ended(ended)) => Stopped::Ended(ended),
        // If the container runs although the engine has reported success, its removal kills it.
        Some(State::Running | State::Created) => Stopped::Ended(Ended::default()),
        None => Stopped::Gone,
    })
}

async fn current_state(client: &Client, id: &str) -> EngineResult<Option<State>> {
    Ok(inspect(client, id).await?.and_then(|details| details.state).map(state))
}

/// Kills a container, and removes it. A system only loses its claim.
pub(super) async fn dismiss(client: &Client, id: &str) -> EngineResult<()> {
    let Some(details) = inspect(client, id).await? else { return Ok(()) };
    let Some(name) = details.name.as_deref().and_then(SystemName::parse) else {
        return remove(client, id).await;
    };
    if details.state.map(state) == Some(State::Running) {
        stop(client, id, Duration::ZERO).await?;
    }
    match name.claim {
        Claim::Nobody => Ok(()),
        _ => rename(client, id, &SystemName { claim: Claim::Nobody, ..name }).await,
    }
}

pub(super) async fn rename(client: &Client, id: &str, name: &SystemName) -> EngineResult<()> {
    let options = RenameContainerOptionsBuilder::new().name(&name.to_string()).build();
    with_timeout(OPERATION_TIMEOUT, client.api.rename_container(id, options)).await
}

/// Removes a container and its anonymous volumes, but no named ones.
pub(super) async fn remove(client: &Client, id: &str) -> EngineResult<()> {
    let options = RemoveContainerOptionsBuilder::new().force(true).v(true).build();
    match with_timeout(OPERATION_TIMEOUT, client.api.remove_container(id, Some(options))).await {
        Err(failure) if is_status(&failure, 404) => Ok(()),
        // Something else is already removing the container.
        Err(failure) if is_status(&failure, 409) => {
            let gone = async {
                while inspect(client, id).await?.is_some() {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                Ok(())
            };
            tokio::time::timeout(REMOVAL_TIMEOUT, gone).await.unwrap_or(Err(failure))
        }
        Err(failure)
            if is_status(&failure, 500) && matches!(inspect(client, id).await, Ok(None)) =>
        {
            warn!(container = id, %failure, "the engine reported an error after a removal");
            Ok(())
        }
        done => done,
    }
}
