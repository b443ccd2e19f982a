//! The page of volumes, and their rows.

use std::collections::BTreeMap;

use askama::Template;
use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_api::Orphan;
use knot_core::{
    id::{Id, ServerId},
    model::{self, Server, Space, SystemVolume},
    replica::Doc,
};
use knot_engine::Platform;
use knot_facts::indexes::{placed_with, volumes_of};
use knot_records::ServerStatus;
use knot_server_http::{html::html, http::extract::QueryParams};
use knot_server_rules::spaces::volumes::{
    is_declared, may_change, may_see, sees_all, unused::is_unused,
};
use knot_server_state::{
    access::{
        Caller, Lookup,
        lookup::{server_names, volume_owner},
        permissions::{self, SpaceAction},
    },
    app::{App, Reachability},
    auth::roles::Permission,
    table::Table,
};
use knot_server_views::{
    status::Status,
    volumes::{all, orphans, recent_changes, show_all, table::ListedVolume},
};

use super::{
    Chrome, ListingQuery,
    listing::{Direction, Listing},
    visitor::Visitor,
};

/// `/volumes`: the volumes that the user may see, and a form for a new one.
#[derive(Template)]
#[template(path = "volumes.html")]
pub struct VolumesPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The volumes, sorted by space and name.
    pub volumes: Vec<VolumeRow>,
    /// The search, the filters and the page.
    pub listing: Listing,
    /// Volumes on engines that belong to no document; for admins only.
    pub orphans: Vec<Orphan>,
    /// The engines on which the user can create volumes.
    pub places: Vec<VolumeLocation>,
}

/// An engine on which a volume can be created.
#[derive(Clone, Debug)]
pub struct VolumeLocation {
    /// The server's id.
    pub server_id: String,
    /// The server's name.
    pub server: String,
    /// The platform.
    pub platform: String,
}

impl VolumeLocation {
    /// Returns the value that the form sends for this engine, as JSON.
    fn body(&self) -> String {
        serde_json::json!({"server": self.server_id, "platform": self.platform}).to_string()
    }
}

/// A volume, or an archived volume.
#[derive(Clone, Debug, Default)]
pub struct VolumeRow {
    /// The volume's id.
    pub id: String,
    /// The volume's name.
    pub name: String,
    /// Name of the space; empty if there is none.
    pub space: String,
    /// Id of the space; empty if there is none.
    pub space_id: String,
    /// Name of the owner.
    pub owner: String,
    /// Mount path inside the space.
    pub path: String,
    /// The platform.
    pub platform: String,
    /// State of the volume.
    pub state: String,
    /// Name of the volume on the engine.
    pub engine_id: String,
    /// Name of the server whose engine has the volume.
    pub server: String,
    /// Size in bytes, if known.
    pub size: Option<u64>,
    /// Whether the volume is kept when its space is deleted.
    pub keep: bool,
    /// Why the volume is not usable.
    pub cause: Option<String>,
    /// Actions that the user may take; `None` if the user may only see the volume.
    pub may: Option<VolumeActions>,
}

/// Actions that are possible on a volume now.
#[derive(Clone, Debug, Default)]
pub struct VolumeActions {
    /// Whether the platform can limit the volume's size.
    pub resize: bool,
    /// Whether the volume can be detached from its space.
    pub detach: bool,
    /// Whether the volume can be deleted.
    pub delete: bool,
    /// The spaces that the volume can be attached to, as id and name.
    pub attach: Vec<(String, String)>,
}

impl VolumeRow {
    /// Returns a unique name for the row. Archived volumes share the id of the current one.
    pub(super) fn key(&self) -> String {
        match self.is_archived() {
            true => format!("{}-{}", self.server, self.engine_id),
            false => self.id.clone(),
        }
    }

    /// Returns the name, or what the volume holds if knot has chosen the name.
    pub(super) fn title(&self) -> String {
        let Some(system) = SystemVolume::parse(&self.name) else { return self.name.clone() };
        let words = system.describe().replacen("the ", "The ", 1);
        match system {
            SystemVolume::Previous(number, _) => format!("{words} ({number})"),
            _ => words,
        }
    }

    pub(super) fn status(&self) -> Status {
        Status::of_volume(&self.state)
    }

    pub(crate) fn is_archived(&self) -> bool {
        self.state == "archived"
    }

    /// Returns the size for users, such as `1.5 GiB`.
    pub(super) fn size_label(&self) -> Option<String> {
        self.size.map(knot_api::size)
    }

    /// Returns the size in GiB, for the form.
    #[expect(
        clippy::cast_precision_loss,
        reason = "the error is smaller than the step of the form"
    )]
    pub(super) fn gib(&self) -> String {
        self.size.map(|size| (size as f64 / f64::from(1 << 30)).to_string()).unwrap_or_default()
    }
}

pub(super) async fn page(
    State(app): State<App>,
    visitor: Visitor,
    QueryParams(query): QueryParams<ListingQuery>,
) -> Response {
    let lookup = Lookup::new(&app);
    let Visitor { caller, chrome } = visitor;
    let servers = app.replica.list::<Server>();
    let (listing, volumes) = if sees_all(&caller) {
        Table::<ListedVolume>::read(&app, |table| {
            let (listing, rows) = Listing::of_table(&query, table, Direction::Ascending);
            let mut rows = Vec::from_iter(rows.into_iter().map(|row| &row.0));
            rows.sort_by_key(|row| (&row.space, &row.name, &row.id, row.state == "archived"));
            (listing, rows.into_iter().cloned().collect())
        })
    } else {
        let volumes = all(&app, &lookup, &servers, &caller).into_iter();
        let mut rows = volumes.map(ListedVolume).collect();
        (Listing::select(&query, &mut rows), rows.into_iter().map(|row| row.0).collect())
    };
    let token = recent_changes(&app, &caller);
    let orphans =
        if caller.may(Permission::ChangeSpaces) { orphans(&app, &servers) } else { Vec::new() };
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
    let mut volumes = volumes_of(&app.replica, space);
    volumes.retain(|volume| may_see(app, caller, volume));
    let volumes = show_all(app, lookup, &app.replica.list::<Server>(), &volumes);
    rows(app, lookup, caller, volumes)
}

fn rows(
    app: &App,
    lookup: &Lookup<'_>,
    caller: &Caller,
    volumes: Vec<knot_api::Volume>,
) -> Vec<VolumeRow> {
    let mut attachable = Attachable::default();
    volumes.into_iter().map(|volume| row(app, lookup, caller, &mut attachable, volume)).collect()
}

fn row(
    app: &App,
    lookup: &Lookup<'_>,
    caller: &Caller,
    attachable: &mut Attachable,
    volume: knot_api::Volume,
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
        detach: attached && !declared,
        delete: app.replica.get(volume.space).is_none() || is_unused(app, volume),
        attach,
    }
}

/// Owner, server and platform. A volume and its space must have the same ones.
type Location = (Id<model::User>, ServerId, String);

/// The spaces to which the caller may attach volumes, by location. Looked up at the first use.
#[derive(Default)]
struct Attachable {
    spaces: BTreeMap<Location, Vec<(String, String)>>,
}

impl Attachable {
    fn for_volume(
        &mut self,
        app: &App,
        lookup: &Lookup<'_>,
        caller: &Caller,
        volume: &model::Volume,
    ) -> Vec<(String, String)> {
        let (owner, server) = (volume_owner(app, volume), ServerId(volume.server.uuid()));
        let find = || {
            let templates = app.replica.list::<model::Template>().into_iter();
            let mut spaces: Vec<_> = templates
                .filter(|template| template.platform == volume.platform)
                .flat_map(|template| placed_with(&app.replica, owner, server, template.id()))
                .filter(|space| permissions::may_see(caller, space))
                .filter(|space| permissions::may(caller, space, SpaceAction::Volumes))
                .map(|space| (space.id().to_string(), lookup.space_name(&space)))
                .collect();
            spaces.sort_by(|(_, a), (_, b)| a.cmp(b));
            spaces
        };
        self.spaces.entry((owner, server, volume.platform.clone())).or_insert_with(find).clone()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_volumes_of_a_system_say_what_they_hold() {
        for (name, title) in [
            ("home", "home"),
            (".system", "The system"),
            (".system-db", "The system of service db"),
            (".previous-2", "The previous changes to the system (2)"),
        ] {
            assert_eq!(VolumeRow { name: name.to_owned(), ..VolumeRow::default() }.title(), title);
        }
    }
}
