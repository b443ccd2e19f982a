//! Makes the engine mount the root of a container on its machine, without starting the container.

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream::BoxStream};
use parking_lot::Mutex;
use reqwest::Method;
use tokio::runtime::Handle;

use super::{Client, EngineResult, change, protocol};

/// Keeps a root mounted until it is dropped.
pub(crate) enum RootHold {
    /// Docker has no request for it, but keeps a root mounted while it waits to send more of an export.
    Export { _unread: Mutex<BoxStream<'static, EngineResult<Bytes>>> },
    /// Podman counts the mounts of the container with this id.
    Counted(Client, String),
}

impl Client {
    /// Begins an export, and reads `bytes` of it. Returns `None` if it is shorter.
    pub(crate) async fn stall_export(
        &self,
        id: &str,
        bytes: usize,
    ) -> EngineResult<Option<RootHold>> {
        let (mut export, mut read) = (self.api.export_container(id).boxed(), 0);
        while read < bytes {
            let Some(chunk) = change(export.try_next()).await? else { return Ok(None) };
            read += chunk.len();
        }
        Ok(Some(RootHold::Export { _unread: Mutex::new(export) }))
    }

    /// Mounts a root with Podman's own API, and returns its path.
    pub(crate) async fn mount_on_podman(&self, id: &str) -> EngineResult<(RootHold, String)> {
        let path = self.ask_podman(id, "mount").await?;
        let path = serde_json::from_str(&path).unwrap_or_else(|_| path.trim().to_owned());
        Ok((RootHold::Counted(self.clone(), id.to_owned()), path))
    }

    async fn ask_podman(&self, id: &str, action: &str) -> EngineResult<String> {
        self.libpod(Method::POST, &format!("containers/{id}/{action}")).await
    }

    /// Sends a request without a body to Podman's own API, and returns the response.
    pub(super) async fn libpod(&self, method: Method, path: &str) -> EngineResult<String> {
        let path = format!("/v4.0.0/libpod/{path}");
        // bollard has no request for any path. A ping has no body, and returns the response as text.
        let api = self
            .api
            .clone()
            .with_request_modifier(move |ping| protocol::redirect(ping, &method, &path));
        change(api.ping()).await
    }
}

impl Drop for RootHold {
    fn drop(&mut self) {
        if let (Self::Counted(client, id), Ok(runtime)) = (self, Handle::try_current()) {
            let (client, id) = (client.clone(), id.clone());
            // If this fails, the mount ends with the container.
            runtime.spawn(async move { client.ask_podman(&id, "unmount").await.ok() });
        }
    }
}
