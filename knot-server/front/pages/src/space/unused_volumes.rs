//! The banners about the volumes of a space that no service uses, on the tab *Overview*.

use askama::Template;
use knot_core::{
    model::{DesiredState, Space, Volume},
    replica::Doc,
};
use knot_facts::indexes::volumes_of;
use knot_server_rules::spaces::volumes::{may_change, unused};
use knot_server_state::{
    access::{Caller, Lookup},
    app::App,
};

#[derive(Template)]
#[template(path = "unused_volumes.html")]
struct Banners {
    /// The name of the space.
    space: String,
    /// Whether reattaching a volume restarts the space.
    restarts: bool,
    volumes: Vec<Unused>,
}

struct Unused {
    id: String,
    name: String,
    /// The service and the path of its last use; empty if they are unknown.
    last_use: String,
    /// The volume that gets its files at the next start; empty if there is none.
    replaces: String,
    targets: Vec<Target>,
    has_suggestion: bool,
}

/// A volume whose place an unused one can take.
struct Target {
    name: String,
    label: String,
    is_suggested: bool,
}

/// Returns the HTML of the banners. It is hidden unless the space has unused volumes that the caller may change.
pub(super) fn banners(app: &App, caller: &Caller, space: &Doc<Space>) -> String {
    let mut all = volumes_of(&app.replica, space.id());
    all.retain(|volume| unused::is_unused(app, volume) && may_change(app, caller, volume));
    all.sort_by(|a, b| a.name.cmp(&b.name));
    let banners = Banners {
        space: Lookup::new(app).space_name(space),
        restarts: space.desired == DesiredState::Running,
        volumes: all.iter().map(|volume| describe(app, volume)).collect(),
    };
    let rendered = banners.render();
    rendered.inspect_err(|error| tracing::error!(%error, "cannot render page")).unwrap_or_default()
}

fn describe(app: &App, volume: &Doc<Volume>) -> Unused {
    let target = |one: &Doc<Volume>| Target {
        name: one.name.clone(),
        label: last_use(one).map_or_else(|| one.name.clone(), |at| format!("{at} ({})", one.name)),
        is_suggested: one.name == volume.successor,
    };
    let targets = Vec::from_iter(unused::targets(app, volume).iter().map(target));
    Unused {
        id: volume.id().to_string(),
        name: volume.name.clone(),
        last_use: last_use(volume).unwrap_or_default(),
        replaces: volume.replaces.clone(),
        has_suggestion: targets.iter().any(|one| one.is_suggested),
        targets,
    }
}

fn last_use(volume: &Volume) -> Option<String> {
    let Volume { service, service_path, .. } = volume;
    (!service.is_empty()).then(|| format!("service {service} at {service_path}"))
}
