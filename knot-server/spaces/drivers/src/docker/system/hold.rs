//! Holds the image of a system, or of previous changes, under a name of its own. An engine may drop an image whose
//! last name a build or a pull has taken, even while containers use it.
//!
//! The name is `localhost/knot/system:ID-origin`, from the first start until the system ends. If
//! the image is lost anyway, the container still starts, and the next one gets all its files.

use knot_core::agent::{system::Origin, workspace::digest};
use tracing::warn;
use uuid::Uuid;

use crate::docker::{
    engine::{Client, EngineResult},
    image::Image,
};

const REPOSITORY: &str = "localhost/knot/system";

fn tag(holder: Uuid) -> String {
    format!("{}-origin", holder.simple())
}

/// Returns the name of the image in which release 0.2 kept the changes of a system.
pub(in crate::docker) fn name_of_layers(system: Uuid) -> String {
    format!("{REPOSITORY}:{}", system.simple())
}

pub(in crate::docker) fn name(holder: Uuid) -> String {
    format!("{REPOSITORY}:{}", tag(holder))
}

/// Holds the image with this id, and returns its new name.
pub(super) async fn hold(client: &Client, image: &str, holder: Uuid) -> EngineResult<String> {
    // A name that exists needs no room on the disk.
    if client.find_image(&name(holder)).await?.is_none_or(|held| held.id.as_deref() != Some(image))
    {
        client.tag(image, REPOSITORY, &tag(holder)).await?;
    }
    Ok(name(holder))
}

/// Returns the image of an origin, if the engine has it.
pub(in crate::docker) async fn find(
    client: &Client,
    holder: Uuid,
    origin: &Origin,
) -> EngineResult<Option<Image>> {
    match with_layers(client, &name(holder), &origin.layers).await? {
        None if is_hash(&origin.image) => with_layers(client, &origin.image, &origin.layers).await,
        held => Ok(held),
    }
}

/// Returns an image of the engine by its name or id, if it has these layers.
pub(super) async fn with_layers(
    client: &Client,
    name: &str,
    layers: &str,
) -> EngineResult<Option<Image>> {
    Ok(client.find_image(name).await?.map(Image::new).filter(|image| self::layers(image) == layers))
}

/// Returns whether a text is a complete hash. Anything else could be the name of another user's image.
pub(super) fn is_hash(text: &str) -> bool {
    let digits = text.strip_prefix("sha256:").unwrap_or(text);
    digits.len() == 64 && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// Returns the hash of an image for [`Origin::layers`].
pub(super) fn layers(image: &Image) -> String {
    digest(image.layers.join(" ").as_bytes())
}

pub(super) async fn release(client: &Client, holder: Uuid) {
    remove(client, &name(holder)).await;
}

/// Removes the layers in which release 0.2 kept the changes of a system.
pub(super) async fn remove_layers(client: &Client, system: Uuid) {
    remove(client, &name_of_layers(system)).await;
}

async fn remove(client: &Client, image: &str) {
    if let Err(failure) = client.remove_image(image).await {
        warn!(image, %failure, "removing the image of a system failed");
    }
}
