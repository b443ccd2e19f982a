//! Images of templates that came from another server or from below a system, because this engine could not fetch them.
//!
//! Such an image has a tag of knot, not its own name. So it serves only until the name can be fetched, or is built here.
//! It stays on the engine like a fetched image. A home also gets one for a template without `persist: all`.

use bollard::models::ImageInspect;
use knot_core::agent::{system::Origin, workspace::digest};

use super::{
    engine::{Client, EngineResult},
    labels::{SYSTEM_ORIGIN, label},
    names::SystemName,
    pulled::tag,
};

const REPOSITORY: &str = "localhost/knot/shipped";

/// Returns the image that stands in for a full name.
pub(super) async fn find(client: &Client, name: &str) -> EngineResult<Option<ImageInspect>> {
    client.find_image(&format!("{REPOSITORY}:{}", tag(name))).await
}

pub(super) async fn note(client: &Client, name: &str, id: &str) -> EngineResult<()> {
    client.tag(id, REPOSITORY, &tag(name)).await
}

/// Returns the image of a system that began with this name, as its template spells it. A prune takes the name from
/// an image that a system holds.
pub(super) async fn below_system(
    client: &Client,
    name: &str,
) -> EngineResult<Option<ImageInspect>> {
    let key = digest(name.as_bytes());
    for container in client.list(&[SYSTEM_ORIGIN.to_owned()]).await? {
        let origin =
            SystemName::among(container.names.as_ref()).and(label(&container, SYSTEM_ORIGIN));
        let origin = origin.and_then(|json| serde_json::from_str::<Origin>(json).ok());
        if let Some(origin) = origin.filter(|origin| origin.key == key)
            && let Some(image) = client.find_image(&origin.image).await?
        {
            return Ok(Some(image));
        }
    }
    Ok(None)
}
