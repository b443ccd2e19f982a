//! The identity of an engine. Servers compare it to notice that they share one.

use bollard::{errors::Error as Failure, models::VolumeCreateRequest};
use tracing::warn;
use uuid::Uuid;

use super::{
    OPERATION_TIMEOUT, RESPONSE_TIMEOUT, failure::with_timeout, flavour::Client,
    protocol::EngineResult, volume,
};

/// The empty volume that has Podman's identity. All clusters on the engine use it.
const VOLUME: &str = "knot-engine";
/// The label of that volume with the identity.
const LABEL: &str = "knot.engine";

/// Returns the engine's identity, if it has one.
pub(super) async fn of(client: Client) -> EngineResult<Option<String>> {
    let identity = match client.about.is_podman {
        // Podman makes up another id for each request.
        true => stored(&client).await?,
        false => with_timeout(RESPONSE_TIMEOUT, client.api.info()).await?.id,
    };
    Ok(identity.filter(|identity| !identity.is_empty()))
}

pub(super) async fn host_name(client: Client) -> EngineResult<Option<String>> {
    let name = with_timeout(RESPONSE_TIMEOUT, client.api.info()).await?.name;
    Ok(name.filter(|name| !name.is_empty()))
}

/// Returns the identity that the first server has stored on the engine.
async fn stored(client: &Client) -> EngineResult<Option<String>> {
    let request = VolumeCreateRequest {
        name: Some(VOLUME.to_owned()),
        labels: Some([(LABEL.to_owned(), Uuid::new_v4().to_string())].into()),
        ..VolumeCreateRequest::default()
    };
    // Creating a volume that exists changes nothing, and returns the existing one.
    let found = match with_timeout(OPERATION_TIMEOUT, client.api.create_volume(request)).await {
        Ok(found) => Some(found),
        // Another server was faster, or the disk is full. Spaces must still be able to stop then.
        Err(failure @ Failure::DockerResponseServerError { .. }) => {
            let found = volume::inspect(client, VOLUME).await?;
            if found.is_none() {
                warn!(%failure, "cannot store Podman's identity: spaces move without their volumes");
            }
            found
        }
        Err(failure) => return Err(failure),
    };
    Ok(found.and_then(|mut found| found.labels.remove(LABEL)))
}
