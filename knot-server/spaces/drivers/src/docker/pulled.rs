//! Remembers which images knot has pulled, on an engine that cannot tell.
//!
//! Podman and Docker's containerd image store give a digest to every tagged image, also to one that was built on
//! the machine. So a pull leaves a second tag there, which names the first.

use bollard::models::{ImageInspect, SystemInfo};
use sha2::{Digest as _, Sha256};

use super::engine::{Client, EngineResult, Flavour};

const REPOSITORY: &str = "localhost/knot/pulled";
/// The start of the tag that a pull with a login leaves, on every engine.
const PRIVATE: &str = "private-";

/// Returns whether the image with a name, an id and a digest came from the registry in that name.
pub(super) async fn is_from_registry(client: &Client, name: &str, id: &str) -> bool {
    if !digests_prove_nothing(client).await {
        return true;
    }
    let mark = format!("{REPOSITORY}:{}", tag(name));
    let marked = client.image(&mark).await;
    marked.is_ok_and(|image| image.id.as_deref() == Some(id))
}

/// Returns whether knot may have pulled the image with this name with a login.
pub(super) fn may_be_private(name: &str, image: &ImageInspect) -> bool {
    let mark = format!("{REPOSITORY}:{PRIVATE}");
    // A digest also names an earlier version, whose mark has moved on.
    name.contains('@') || image.repo_tags.iter().flatten().any(|one| one.starts_with(&mark))
}

/// Notes that an image was just pulled with a login.
pub(super) async fn note_private(client: &Client, name: &str) -> EngineResult<()> {
    if name.contains('@') {
        return Ok(());
    }
    client.tag(name, REPOSITORY, &format!("{PRIVATE}{}", tag(name))).await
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
    client.info().await.ok().is_none_or(|engine| has_containerd_store(&engine))
}

/// Returns whether Docker keeps its images and containers in containerd's store.
pub(super) fn has_containerd_store(engine: &SystemInfo) -> bool {
    let mut words = engine.driver_status.iter().flatten().flatten();
    words.any(|word| word.starts_with("io.containerd.snapshotter"))
}

/// Returns a tag that stands for a full name.
pub(super) fn tag(name: &str) -> String {
    hex::encode(Sha256::digest(name).split_at(16).0)
}
