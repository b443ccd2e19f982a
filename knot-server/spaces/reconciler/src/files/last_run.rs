//! Finds out how a space last ran. Its template may have been broken since.

use knot_core::{
    id::{Id, ServerId},
    model::{Server, Space, Template},
    replica::{Doc, Replica},
};
use knot_facts::current::last_valid;
use knot_records::SpaceStatus;

use crate::record::ran_with;

/// Returns the newest record in which a space has run, on any member. For a copy that has never run, it is that of
/// the original.
fn record(replica: &Replica, space: &Doc<Space>) -> Option<SpaceStatus> {
    let servers = replica.list::<Server>();
    let newest = |id: Id<Space>| {
        let of =
            |server: &Doc<Server>| replica.record::<SpaceStatus>(id, ServerId(server.id().uuid()));
        let all = servers.iter().filter_map(of);
        all.filter(|status| ran_with(status).is_some()).max_by_key(|status| status.generation)
    };
    newest(space.id()).or_else(|| newest(space.original?))
}

/// Returns the revision with which a space last ran, if that is known and differs from the `current` one.
pub(super) async fn revision(
    replica: &Replica,
    space: &Doc<Space>,
    current: &Template,
) -> Option<Template> {
    let hash = ran_with(&record(replica, space)?).filter(|hash| *hash != current.config_hash())?;
    let template = replica.get(space.template)?;
    let (found, _) =
        last_valid(replica, &template, move |one| one.config_hash() == hash).await.ok()??;
    (found.platform == current.platform).then_some(found)
}
