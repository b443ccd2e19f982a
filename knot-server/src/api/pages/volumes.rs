//! The page of volumes, and the volumes on the page of a space.

use std::collections::BTreeMap;

use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_core::{
    id::{Id, ServerId},
    model::{self, Server, ServerStatus, Space},
    replica::Doc,
};

use super::Visitor;
use crate::{
    access::{
        App, Caller, Lookup, Reachability,
        lookup::{server_names, volume_owner},
        permissions::{self, Permission, SpaceAction},
    },
    api::{
        caller::QueryParams,
        causality::recent,
        types,
        volumes::{
            is_declared, may_change,
            show::{all, orphans},
        },
    },
    pages::{Listing, ListingQuery, VolumeActions, VolumeLocation, VolumeRow, VolumesPage, html},
};
use knot_spaces::drivers::Platform;

pub(super) async fn page(
    State(app): State<App>,
    visitor: Visitor,
    QueryParams(query): QueryParams<ListingQuery>,
) -> Response {
    let lookup = Lookup::new(&app);
    let Visitor { caller, chrome } = visitor;
    let servers = app.replica.list::<Server>();
    let (mut volumes, ids) = all(&app, &lookup, &servers, &caller);
    let token = recent(&app.replica, |id| ids.contains(&id));
    let orphans =
        if caller.may(Permission::ChangeSpaces) { orphans(&app, &servers) } else { Vec::new() };
    let listing = Listing::select(&query, &mut volumes);
    let volumes = rows(&app, &lookup, &caller, volumes);
    let page = html(&VolumesPage { chrome, volumes, listing, orphans, places: places(&app) });
    caller.answer(page, &token).into_response()
}

/// Returns the volumes of a space.
pub(super) fn of_space(
    app: &App,
    lookup: &Lookup<'_>,
    caller: &Caller,
    space: Id<Space>,
) -> Vec<VolumeRow> {
    let space_id = space.to_string();
    let (mut volumes, _) = all(app, lookup, &app.replica.list::<Server>(), caller);
    volumes.retain(|volume| volume.space_id == space_id);
    rows(app, lookup, caller, volumes)
}

fn rows(
    app: &App,
    lookup: &Lookup<'_>,
    caller: &Caller,
    volumes: Vec<types::Volume>,
) -> Vec<VolumeRow> {
    let mut attachable = Attachable { spaces: None };
    volumes.into_iter().map(|volume| row(app, lookup, caller, &mut attachable, volume)).collect()
}

fn row(
    app: &App,
    lookup: &Lookup<'_>,
    caller: &Caller,
    attachable: &mut Attachable,
    volume: types::Volume,
) -> VolumeRow {
    let doc = volume.id.parse().ok().and_then(|id: Id<model::Volume>| app.replica.get(id));
    let doc = doc.filter(|doc| may_change(app, caller, doc));
    VolumeRow {
        may: doc.map(|doc| allowed_actions(app, lookup, caller, attachable, &doc)),
        id: volume.id,
        name: volume.name,
        space: volume.space,
        space_id: volume.space_id,
        owner: volume.owner,
        path: volume.path,
        platform: volume.platform,
        state: volume.state,
        engine_id: volume.engine_id,
        server: volume.server,
        size: volume.size,
        keep: volume.keep,
        cause: volume.cause,
    }
}

fn allowed_actions(
    app: &App,
    lookup: &Lookup<'_>,
    caller: &Caller,
    attachable: &mut Attachable,
    volume: &Doc<model::Volume>,
) -> VolumeActions {
    let (declared, attached) = (is_declared(volume), !volume.space.uuid().is_nil());
    let attach = match declared || attached {
        true => Vec::new(),
        false => attachable.for_volume(app, lookup, caller, volume),
    };
    VolumeActions {
        resize: volume.platform.parse().is_ok_and(Platform::bounds_volumes),
        reattach: declared && app.replica.get(volume.space).is_some(),
        detach: attached && !declared,
        delete: app.replica.get(volume.space).is_none(),
        attach,
    }
}

/// What a volume and a space must have in common: owner, server and platform.
type Location = (Id<model::User>, ServerId, String);

/// The spaces to which the caller may attach volumes, by location. Looked up at the first use.
struct Attachable {
    spaces: Option<BTreeMap<Location, Vec<(String, String)>>>,
}

impl Attachable {
    fn for_volume(
        &mut self,
        app: &App,
        lookup: &Lookup<'_>,
        caller: &Caller,
        volume: &model::Volume,
    ) -> Vec<(String, String)> {
        let spaces = self.spaces.get_or_insert_with(|| {
            let mut by_location: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for space in lookup.spaces_of(caller) {
                let Some(template) = app.replica.get(space.template) else { continue };
                if permissions::may(caller, &space, SpaceAction::Volumes) {
                    let entry = (space.id().to_string(), lookup.space_name(&space));
                    let location =
                        (space.owner(), space.placement.server, template.platform.clone());
                    by_location.entry(location).or_default().push(entry);
                }
            }
            for spaces in by_location.values_mut() {
                spaces.sort_by(|a, b| (&a.1, &a.0).cmp(&(&b.1, &b.0)));
            }
            by_location
        });
        let location =
            (volume_owner(app, volume), ServerId(volume.server.uuid()), volume.platform.clone());
        spaces.get(&location).cloned().unwrap_or_default()
    }
}

/// Returns the reachable engines that can store volumes.
fn places(app: &App) -> Vec<VolumeLocation> {
    let names = server_names(app);
    let mut places = Vec::new();
    for server in app.replica.list::<Server>() {
        let id = ServerId(server.id().uuid());
        let status: Option<ServerStatus> = app.replica.record(server.id(), id);
        if app.reachability(id) != Reachability::Reachable {
            continue;
        }
        let platforms = status.map(|status| status.platforms).unwrap_or_default();
        // On `manual`, users start the agent themselves, and there is no engine.
        for platform in
            platforms.into_iter().filter(|platform| platform.parse() != Ok(Platform::Manual))
        {
            places.push(VolumeLocation {
                server_id: id.to_string(),
                server: names.of(id.0).unwrap_or_default().to_owned(),
                platform,
            });
        }
    }
    places.sort_by(|a, b| (&a.server, &a.platform).cmp(&(&b.server, &b.platform)));
    places
}
