//! Volumes of the engine, identified by their labels.

use std::collections::HashMap;

use bollard::{
    models::{Volume, VolumeCreateRequest},
    query_parameters::{ListVolumesOptionsBuilder, RemoveVolumeOptions},
};
use knot_reconciler::drivers::{FoundVolume, Owner, VolumeError, VolumeSpec, volumes};
use uuid::Uuid;

use super::{
    OPERATION_TIMEOUT, RESPONSE_TIMEOUT,
    failure::{engine_message, is_status, with_timeout},
    flavour::Client,
    protocol::EngineResult,
};

/// Returns the engine's name for a volume.
pub(super) fn name(owner: Owner, volume: Uuid) -> String {
    let cluster = owner.cluster.simple().to_string();
    let short = cluster.get(24..).unwrap_or(&cluster);
    format!("knot-{short}-{volume}")
}

/// Creates a volume, or checks that an existing one belongs to this cluster.
pub(super) async fn ensure(
    client: &Client,
    owner: Owner,
    spec: &VolumeSpec,
) -> Result<(), VolumeError> {
    let volume = spec.id;
    spec.require_default_kind(client.flavour.platform())?;
    let request = VolumeCreateRequest {
        name: Some(name(owner, volume)),
        labels: Some(owner.volume_labels(volume)),
        ..VolumeCreateRequest::default()
    };
    // Creating a volume that exists changes nothing, and returns the existing one.
    let found = with_timeout(OPERATION_TIMEOUT, client.api.create_volume(request))
        .await
        .map_err(|failure| client.flavour.engine("create a volume", failure))?;
    owner.check_cluster(volume, Owner::of_volume(volume, &found.labels))
}

/// Removes a volume that a server of this cluster created.
pub(super) async fn remove(client: &Client, owner: Owner, volume: Uuid) -> Result<(), VolumeError> {
    let name = name(owner, volume);
    let failed = |failure| client.flavour.engine("remove a volume", failure);
    let Some(found) = inspect(client, &name).await.map_err(failed)? else { return Ok(()) };
    owner.check_cluster(volume, Owner::of_volume(volume, &found.labels))?;
    match with_timeout(
        OPERATION_TIMEOUT,
        client.api.remove_volume(&name, None::<RemoveVolumeOptions>),
    )
    .await
    {
        Ok(()) => Ok(()),
        Err(failure) if is_status(&failure, 404) => Ok(()),
        Err(failure) if is_status(&failure, 409) => {
            Err(VolumeError::InUse { volume, by: engine_message(&failure) })
        }
        Err(failure) => Err(failed(failure).into()),
    }
}

/// Returns every volume of the cluster.
pub(super) async fn list(client: &Client, cluster: Uuid) -> EngineResult<Vec<FoundVolume>> {
    let filters = HashMap::from([("label", volumes::filters(cluster).to_vec())]);
    let options = ListVolumesOptionsBuilder::new().filters(&filters).build();
    let found = with_timeout(RESPONSE_TIMEOUT, client.api.list_volumes(Some(options))).await?;
    let read = |found: Volume| FoundVolume::from_labels(cluster, found.name, &found.labels);
    Ok(found.volumes.unwrap_or_default().into_iter().filter_map(read).collect())
}

/// Returns the volume with this name, if it exists.
pub(super) async fn inspect(client: &Client, name: &str) -> EngineResult<Option<Volume>> {
    match with_timeout(RESPONSE_TIMEOUT, client.api.inspect_volume(name)).await {
        Ok(volume) => Ok(Some(volume)),
        Err(failure) if is_status(&failure, 404) => Ok(None),
        Err(failure) => Err(failure),
    }
}
