//! Finds a volume on its engine.

use knot_core::{
    id::Id,
    model::{Space, Volume},
};
use uuid::Uuid;

/// Returns the id under which the engine knows a volume.
pub fn engine_id(id: Id<Volume>, volume: &Volume, space: Option<&Space>) -> Uuid {
    volume.engine.unwrap_or_else(|| match space {
        Some(space) if volume.is_declared(id) => volume.engine_id_since(id, space.volumes_reset_at),
        _ => id.uuid(),
    })
}
