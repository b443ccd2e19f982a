//! Unused volumes: those of a space that no service uses.

use knot_core::{
    model::{Repository, SystemVolume, Volume},
    replica::Doc,
};
use knot_records::VolumeStatus;
use knot_server_state::app::App;

use super::{expected_engine_id, is_declared};

/// Returns whether no service uses a volume of a space, and it still has its files. Systems, caches and the checkout do
/// not count.
pub fn is_unused(app: &App, volume: &Doc<Volume>) -> bool {
    let is_plain = is_declared(volume)
        && !volume.cache
        && volume.name != Repository::VOLUME
        && SystemVolume::parse(&volume.name).is_none();
    if !(is_plain && volume.dropped && volume.path.is_empty()) {
        return false;
    }
    let engine = expected_engine_id(app, volume);
    let home = app.replica.get(volume.space).map(|space| space.placement.server);
    let status = home.and_then(|home| app.replica.record::<VolumeStatus>(volume.id(), home));
    !volume.discard.contains(&engine)
        && status.is_some_and(|status| !status.lost && status.engine_id == Some(engine))
}
