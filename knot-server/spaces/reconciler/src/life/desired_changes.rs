//! Finds the changes to a space's desired state that this server holds. Drivers for shared engines
//! use them.
//!
//! A server acts on the change with the highest layer and operation, or on zeros once the space is
//! deleted. With more changes, it never names a lower one. Comparing `desired` is enough: a restart
//! raises the generation, a move or a recovery raises the term, and an older generation is rejected
//! whatever it serves. The server looks the change up in the document's history, once for each
//! start and stop.

use futures_util::future::BoxFuture;
use knot_core::{
    id::{ChangeHash, Id},
    model::Space,
    replica::Replica,
};
use knot_engine::DesiredChanges;
use uuid::Uuid;

/// The changes that a replica holds.
pub struct HeldDesiredChanges(pub Replica);

impl DesiredChanges for HeldDesiredChanges {
    fn newest(&self, space: Uuid) -> BoxFuture<'_, Option<ChangeHash>> {
        Box::pin(newest(&self.0, Id::from_uuid(space)))
    }

    fn holds(&self, space: Uuid, change: ChangeHash) -> BoxFuture<'_, bool> {
        Box::pin(holds(&self.0, Id::from_uuid(space), change))
    }
}

/// Returns the change that set the space's current `desired` value, or [`ChangeHash::TOMBSTONE`] if
/// the space is deleted.
pub(crate) async fn newest(replica: &Replica, space: Id<Space>) -> Option<ChangeHash> {
    if replica.tombstone(space).is_some() {
        return Some(ChangeHash::TOMBSTONE);
    }
    match replica.last_writer(space, Space::desired).await {
        Ok(change) => change,
        Err(error) => {
            tracing::warn!(%space, %error, "last change to the desired state not found");
            None
        }
    }
}

/// Returns whether this server holds a change to a space.
pub(crate) async fn holds(replica: &Replica, space: Id<Space>, change: ChangeHash) -> bool {
    replica.holds(space, &[change]).await.unwrap_or(false)
}
