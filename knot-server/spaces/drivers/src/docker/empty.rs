//! The image without files, for containers that run only the agent's program. It needs no registry.

use tokio::sync::Mutex;

use super::engine::{Client, EngineResult};

/// The name of the image. Podman 4.3 gives an imported image no other tag than `latest`.
pub(super) const NAME: &str = "localhost/knot-empty";
/// A tar archive without entries.
const LAYER: &[u8] = &[0; 1_024];

/// Returns the id of the image, after importing it if the engine lacks it.
pub(super) async fn ensure(client: &Client) -> EngineResult<String> {
    // Each import creates another image, and leaves the former one without a name.
    static IMPORTING: Mutex<()> = Mutex::const_new(());
    if let Some(id) = client.find_image(NAME).await?.and_then(|image| image.id) {
        return Ok(id);
    }
    let _importing = IMPORTING.lock().await;
    if client.find_image(NAME).await?.is_none() {
        client.import_layer(NAME, LAYER).await?;
    }
    Ok(client.image(NAME).await?.id.unwrap_or_default())
}
