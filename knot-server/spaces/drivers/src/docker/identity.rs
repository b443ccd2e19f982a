//! The identity of an engine. Servers compare it to notice that they share one.

use tracing::warn;
use uuid::Uuid;

use super::engine::{Client, EngineResult, failure::is_answer};

/// The empty volume that has Podman's identity. All clusters on the engine use it.
const VOLUME: &str = "knot-engine";
/// The label of that volume with the identity.
const LABEL: &str = "knot.engine";

/// Returns the engine's identity, if it has one.
pub(super) async fn of(client: Client) -> EngineResult<Option<String>> {
    let identity = match client.about.is_podman {
        // Podman makes up another id for each request.
        true => stored(&client).await?,
        false => client.info().await?.id,
    };
    Ok(identity.filter(|identity| !identity.is_empty()))
}

pub(super) async fn host_name(client: Client) -> EngineResult<Option<String>> {
    let name = client.info().await?.name;
    Ok(name.filter(|name| !name.is_empty()))
}

/// Returns the identity that the first server has stored on the engine.
async fn stored(client: &Client) -> EngineResult<Option<String>> {
    let labels = [(LABEL.to_owned(), Uuid::new_v4().to_string())].into();
    let found = match client.create_volume(VOLUME.to_owned(), labels).await {
        Ok(found) => Some(found),
        // Another server was faster, or the disk is full. Spaces must still be able to stop then.
        Err(failure) if is_answer(&failure) => {
            let found = client.volume(VOLUME).await?;
            if found.is_none() {
                warn!(%failure, "cannot store Podman's identity: spaces move without their volumes");
            }
            found
        }
        Err(failure) => return Err(failure),
    };
    Ok(found.and_then(|mut found| found.labels.remove(LABEL)))
}
