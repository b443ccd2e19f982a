//! Finds the volumes on this server's engines that belong to no live document.

use std::collections::{BTreeMap, BTreeSet};

use knot_core::{
    id::ServerId,
    model::{Server, Space, Volume},
    replica::Doc,
};
use knot_engine::FoundVolume;
use knot_facts::{servers::share_engine, volumes::engine_id};
use knot_records::SpaceStatus;
use uuid::Uuid;

use super::{EngineVolumes, names};
use crate::context::Context;

/// Maximum number of orphaned volumes to report.
const MAX_REPORTED: usize = 64;

/// Reports the orphans that this server is responsible for, and returns their ids.
pub(super) fn report(context: &Context, engine_volumes: &EngineVolumes) -> BTreeSet<Uuid> {
    let servers = servers(context);
    let mut orphans = BTreeMap::new();
    for (platform, volumes) in &engine_volumes.listed {
        let shares = |other: &Uuid| {
            share_engine(&context.replica, platform.as_str(), ServerId(*other), context.me)
        };
        let is_first = !platform.is_shared() || !servers.range(..context.me.0).any(shares);
        // A member reports the volumes that it created itself. Nomad does not say who did.
        let own = |volume: &&FoundVolume| {
            volume.created_by == context.me.0 || (is_first && !servers.contains(&volume.created_by))
        };
        orphans.extend(volumes.values().filter(own).map(|one| (one.id, (*platform, &one.name))));
    }
    drop_claimed(context, &mut orphans);
    let named = orphans.values().map(|(platform, name)| (platform.to_string(), (*name).clone()));
    context.engines.set_orphan_volumes(named.take(MAX_REPORTED).collect());
    orphans.into_keys().collect()
}

/// Removes from `found` the engine ids that a live document leads to, or that a record about one names.
pub(super) fn drop_claimed<T>(context: &Context, found: &mut BTreeMap<Uuid, T>) {
    let Context { replica, me, .. } = context;
    let volumes = if found.is_empty() { Vec::new() } else { replica.list::<Volume>() };
    for volume in &volumes {
        let space = replica.get(volume.space).or_else(|| replica.deleted(volume.space));
        found.remove(&engine_id(volume.id(), volume, space.as_deref()));
        // The document of its space may not have arrived yet.
        if let Some(reattach) = volume.reattach {
            found.remove(&reattach.engine);
        }
    }
    let spaces = if found.is_empty() { Vec::new() } else { replica.list::<Space>() };
    for space in spaces.iter().map(Doc::id) {
        let status: SpaceStatus = replica.record(space, *me).unwrap_or_default();
        for id in status.files.incoming.iter().flat_map(|incoming| incoming.volumes(space)) {
            found.remove(&id);
        }
    }
    // This server's own records cover most.
    let others = servers(context).into_iter().filter(|server| *server != me.0);
    for server in [me.0].into_iter().chain(others) {
        if found.is_empty() {
            break;
        }
        let records = volumes.iter().filter_map(|one| replica.record(one.id(), ServerId(server)));
        for id in records.flat_map(names) {
            found.remove(&id);
        }
    }
}

fn servers(context: &Context) -> BTreeSet<Uuid> {
    context.replica.list::<Server>().iter().map(|server| server.id().uuid()).collect()
}
