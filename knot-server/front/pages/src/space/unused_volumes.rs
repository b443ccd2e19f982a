//! The banners about the volumes of a space that no service uses, on the tab *Overview*. Each set has one.

use askama::Template;
use knot_api::{SetAside, SpaceBackup};
use knot_core::{model::Space, replica::Doc};
use knot_server_state::{
    access::{
        Caller, Lookup,
        permissions::{self, SpaceAction},
    },
    app::App,
};
use knot_server_views::spaces::backups::aside;

#[derive(Template)]
#[template(path = "unused_volumes.html")]
struct Banners {
    /// The name of the space.
    space: String,
    space_id: String,
    sets: Vec<SpaceBackup>,
}

/// Returns the HTML of the banners. It is hidden unless the space has unused volumes that the caller may change.
pub(super) fn banners(app: &App, caller: &Caller, space: &Doc<Space>) -> String {
    let may_change = permissions::may(caller, space, SpaceAction::Volumes);
    let mut sets = if may_change { aside::all(app, caller, space) } else { Vec::new() };
    sets.retain(|one| one.set_aside.as_ref().is_some_and(SetAside::is_unused));
    let banners = Banners {
        space: Lookup::new(app).space_name(space),
        space_id: space.id().to_string(),
        sets,
    };
    let rendered = banners.render();
    rendered.inspect_err(|error| tracing::error!(%error, "cannot render page")).unwrap_or_default()
}
