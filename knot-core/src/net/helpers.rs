//! Connections of helpers: agents that one server starts to read or write the files of volumes.
//!
//! Only that server accepts a helper's key, and only once. Nothing about it is stored.

use std::sync::Arc;

use quinn::Connection;
use tokio::sync::oneshot;

use super::{key_registry::KeyRegistry, keys::KeyFingerprint};

/// A helper that has not connected yet. Dropping it withdraws its key.
#[derive(Debug)]
pub struct ExpectedHelper {
    registry: Arc<KeyRegistry>,
    key: KeyFingerprint,
    arrival: oneshot::Receiver<Connection>,
}

impl ExpectedHelper {
    pub(super) fn new(registry: Arc<KeyRegistry>, key: KeyFingerprint) -> Self {
        Self { arrival: registry.add_helper(key), registry, key }
    }

    /// Waits until the helper connects. Returns `None` if its key was withdrawn.
    pub async fn connection(mut self) -> Option<Connection> {
        (&mut self.arrival).await.ok()
    }
}

impl Drop for ExpectedHelper {
    fn drop(&mut self) {
        self.registry.take_helper(&self.key);
    }
}
