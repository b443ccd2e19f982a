//! Remembers which images knot has pulled, on an engine that cannot tell.
//!
//! Podman and Docker's containerd image store give a digest to every tagged image, also to one that was built on
//! the machine. So a pull leaves a second tag there, which names the first.

use bollard::models::ImageInspect;
use sha2::{Digest as _, Sha256};

use super::engine::{Client, Flavour};

const REPOSITORY: &str = "localhost/knot/pulled";
/// The start of the tags with which an operator offers images to all users. knot never sets one.
const SHARED: &str = "localhost/knot-shared:";

/// Returns whether the image with a name, an id and a digest came from the registry in that name.
pub(super) async fn is_from_registry(client: &Client, name: &str, id: &str) -> bool {
    if !digests_prove_nothing(client).await {
        return true;
    }
    let mark = format!("{REPOSITORY}:{}", tag(name));
    let marked = client.image(&mark).await;
    marked.is_ok_and(|image| image.id.as_deref() == Some(id))
}

/// Returns whether an image may need a login. No engine records who has pulled an image, so only an operator's tag
/// or the proof that it was never pulled rules that out.
pub(super) async fn may_be_private(client: &Client, image: &ImageInspect) -> bool {
    let is_shared = image.repo_tags.iter().flatten().any(|one| one.starts_with(SHARED));
    let has_origin = image.repo_digests.as_ref().is_some_and(|all| !all.is_empty());
    !is_shared && (has_origin || digests_prove_nothing(client).await)
}

/// Notes that an image was just pulled. After a failure, it is not updated.
pub(super) async fn note(client: &Client, name: &str) {
    if name.contains('@') || !digests_prove_nothing(client).await {
        return;
    }
    if let Err(failure) = client.tag(name, REPOSITORY, &tag(name)).await {
        tracing::warn!(image = name, %failure, "marking an image as pulled failed");
    }
}

async fn digests_prove_nothing(client: &Client) -> bool {
    if client.flavour != Flavour::Docker {
        return true;
    }
    let Ok(engine) = client.info().await else { return true };
    let mut words = engine.driver_status.iter().flatten().flatten();
    words.any(|word| word.starts_with("io.containerd.snapshotter"))
}

/// Returns a tag that stands for a full name.
pub(super) fn tag(name: &str) -> String {
    Sha256::digest(name).iter().take(16).map(|byte| format!("{byte:02x}")).collect()
}
