//! Builds the API's view of volumes, from their documents and the records of the servers that store
//! them.

pub mod table;

use knot_api::{Orphan, Volume};
use knot_core::{
    id::ServerId,
    model::{self, Server},
    replica::{CausalityToken, Doc},
};
use knot_records::{ServerStatus, VolumeStatus};
use knot_server_http::http::causality::recent;
use knot_server_rules::spaces::{
    repository::implied_volumes,
    volumes::{
        expected_engine_id, may_see, predates_undelete, records, unused::is_unused, visible,
    },
};
use knot_server_state::{
    access::{
        Caller, Lookup,
        lookup::{user_name, volume_owner},
    },
    app::{App, Reachability, cluster::server_name},
};

/// Returns the cause that marks a volume of a deleted space, whose name a new or the undeleted space may have.
fn deletion_mark(app: &App, volume: &model::Volume) -> &'static str {
    match predates_undelete(app, volume) {
        true => "from before its space was undeleted",
        false => "its space is deleted",
    }
}

/// Returns the volumes that a caller may see, including archived ones, sorted by space and name.
pub fn all(
    app: &App,
    lookup: &Lookup<'_>,
    servers: &[Doc<Server>],
    caller: &Caller,
) -> Vec<Volume> {
    show_all(app, lookup, servers, &visible(app, caller))
}

/// Returns the causality token for a list of the volumes that a caller may see.
pub fn recent_changes(app: &App, caller: &Caller) -> CausalityToken {
    recent::<model::Volume>(&app.replica, |id| {
        app.replica.get(id).is_some_and(|volume| may_see(app, caller, &volume))
    })
}

/// Returns volumes in the API's form, including archived ones, sorted by space and name.
pub fn show_all(
    app: &App,
    lookup: &Lookup<'_>,
    servers: &[Doc<Server>],
    volumes: &[Doc<model::Volume>],
) -> Vec<Volume> {
    let rows = volumes.iter().flat_map(|volume| {
        let shown = show(app, lookup, volume);
        let archived = archived(app, servers, volume, &shown);
        // Older servers declare the name again without clearing the marks.
        let is_only_a_name = volume.exchanged
            && volume.dropped
            && volume.path.is_empty()
            && shown.engine_id.is_empty();
        // The undeleted space gets these files: in its own volume, or as a set if no backup has them.
        let is_superseded =
            !volume.keep && volume.is_declared(volume.id()) && predates_undelete(app, volume);
        (!is_only_a_name && !is_superseded).then_some(shown).into_iter().chain(archived)
    });
    let mut volumes: Vec<Volume> = rows.collect();
    volumes.sort_by(|a, b| (&a.space, &a.name, &a.id).cmp(&(&b.space, &b.name, &b.id)));
    volumes
}

/// Returns the server whose engine stores a volume, or should.
fn stored_on(app: &App, volume: &Doc<model::Volume>) -> ServerId {
    // The document may still name the home of a copy that has lost.
    let is_on = |home: ServerId| {
        let status = app.replica.record::<VolumeStatus>(volume.id(), home).unwrap_or_default();
        volume.is_declared(volume.id()) && status.engine_id == Some(expected_engine_id(app, volume))
    };
    match app.replica.get(volume.space).or_else(|| app.replica.deleted(volume.space)) {
        Some(space) if volume.server.uuid().is_nil() || is_on(space.placement.server) => {
            space.placement.server
        }
        _ => ServerId(volume.server.uuid()),
    }
}

/// Returns a volume in the API's form.
pub fn show(app: &App, lookup: &Lookup<'_>, volume: &Doc<model::Volume>) -> Volume {
    let space = app.replica.get(volume.space);
    let deleted = app.replica.deleted(volume.space);
    let server = stored_on(app, volume);
    let status: Option<VolumeStatus> = app.replica.record(volume.id(), server);
    let owner_space = space.as_ref().or(deleted.as_ref());
    let engine = expected_engine_id(app, volume);
    let cause = status.as_ref().and_then(|status| status.cause.clone());
    let unreachable = app.reachability(server) != Reachability::Reachable;
    let (state, on_engine) = match status {
        Some(VolumeStatus { engine_id: Some(is), lost, .. }) if is == engine => {
            (if lost { "missing" } else { "present" }, is)
        }
        Some(VolumeStatus { engine_id: None, archived, pruned, .. })
            if archived.is_empty() && pruned.is_empty() && cause.is_none() =>
        {
            ("removed", String::new())
        }
        // No start creates a dropped volume, so its archives do not make it wanted, unless its document leads to one.
        Some(VolumeStatus { engine_id: None, archived, .. })
            if volume.dropped
                && volume.path.is_empty()
                && !archived.contains(&engine)
                && cause.is_none() =>
        {
            ("removed", String::new())
        }
        _ => ("wanted", String::new()),
    };
    let cause = cause
        .or_else(|| unreachable.then(|| "its server is unreachable from this server".to_owned()));
    let unused = is_unused(app, volume);
    let cause = cause.or_else(|| unused.then(|| "no service uses it".to_owned()));
    let template = owner_space.and_then(|space| app.replica.get(space.template));
    let path = owner_space.zip(template).and_then(|(space, template)| {
        let implied = implied_volumes(app, space, &template).remove(&volume.name);
        let of_image = || (!volume.dropped).then(|| volume.image_path.clone());
        implied.or_else(|| template.volumes.get(&volume.name).cloned()).or_else(of_image)
    });
    Volume {
        id: volume.id().to_string(),
        name: volume.name.clone(),
        space: owner_space.map(|space| lookup.space_name(space)).unwrap_or_default(),
        space_id: owner_space.map(|space| space.id().to_string()).unwrap_or_default(),
        owner: user_name(app, volume_owner(app, volume)),
        path: if volume.path.is_empty() { path.unwrap_or_default() } else { volume.path.clone() },
        platform: volume.platform.clone(),
        state: state.to_owned(),
        engine_id: on_engine,
        server: server_name(app, server),
        size: volume.size,
        keep: volume.keep,
        cache: volume.cache,
        unused,
        cause: match (deleted.is_some(), cause) {
            (false, cause) => cause,
            (true, Some(cause)) => Some(format!("{}; {cause}", deletion_mark(app, volume))),
            (true, None) => Some(deletion_mark(app, volume).to_owned()),
        },
    }
}

/// Returns the archived volumes that servers have kept for a volume without a space. A space lists them among its backups.
fn archived(
    app: &App,
    servers: &[Doc<Server>],
    volume: &Doc<model::Volume>,
    shown: &Volume,
) -> Vec<Volume> {
    if app.replica.get(volume.space).is_some() {
        return Vec::new();
    }
    let current = expected_engine_id(app, volume);
    let cause = match app.replica.deleted(volume.space) {
        Some(_) => deletion_mark(app, volume),
        None => "archived when its former space got a new volume; kept until you delete the volume",
    };
    let mut rows = Vec::new();
    for (server, status) in records(app, servers, volume.id()) {
        // After a restore, the record may still list the volume that is in use again.
        let archived = status.archived.into_iter().filter(|engine_id| *engine_id != current);
        rows.extend(archived.map(|engine_id| Volume {
            state: "archived".to_owned(),
            engine_id,
            server: server.name.clone(),
            keep: true,
            unused: false,
            cause: Some(cause.to_owned()),
            ..shown.clone()
        }));
    }
    rows
}

/// Returns the volumes on engines that belong to no document.
pub fn orphans(app: &App, servers: &[Doc<Server>]) -> Vec<Orphan> {
    let mut found = Vec::new();
    for server in servers {
        let id = ServerId(server.id().uuid());
        let status: Option<ServerStatus> = app.replica.record(server.id(), id);
        let orphans = status.map(|status| status.orphan_volumes).unwrap_or_default();
        found.extend(orphans.into_iter().map(|(platform, engine_id)| Orphan {
            server: server.name.clone(),
            platform,
            engine_id,
        }));
    }
    found
}
