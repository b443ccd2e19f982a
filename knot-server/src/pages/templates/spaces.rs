//! The spaces of a template, and the order in which an update restarts them.

use std::time::Duration;

use askama::Template;
use axum::{extract::State, response::Response};
use knot_api::Observed;
use knot_core::{model::Space, replica::Doc};

use super::{SavedTemplate, Tab};
use crate::{
    access::{
        Lookup,
        permissions::{self, SpaceAction},
    },
    api::spaces::views::SpaceViews,
    app::App,
    pages::{Chrome, rows::report, status::Status},
    templates::check::running_config,
};

/// Maximum number of spaces on a page.
const MAX_ROWS: usize = 50;
/// How long after its last use a space counts as in use.
const IN_USE_FOR: Duration = Duration::from_secs(5 * 60);

/// A space of a template.
pub(super) struct Member {
    space: Doc<Space>,
    /// The config hash with which the space was started, if it is running.
    pub(super) config: Option<String>,
}

impl Member {
    pub(super) fn new(app: &App, space: Doc<Space>) -> Self {
        Self { config: running_config(app, &space), space }
    }

    pub(super) fn is_outdated(&self, template: &knot_api::Template) -> bool {
        let current = &template.config_hash;
        self.config.as_ref().is_some_and(|config| !current.is_empty() && config != current)
    }

    fn is_in_use(&self, app: &App) -> bool {
        report(app, &self.space).is_some_and(|report| report.idle < IN_USE_FOR.as_secs())
    }
}

pub(in crate::pages) async fn page(State(app): State<App>, tab: Tab) -> Response {
    let mut members: Vec<_> = tab.members.iter().collect();
    members.sort_by_key(|one| &one.space.name);
    let spaces = rows(&app, members);
    tab.render(|chrome, saved| TemplateSpacesPage { chrome, saved, spaces })
}

/// Returns the first outdated spaces that the visitor may restart. Spaces in use come last.
pub(super) fn to_update(app: &App, tab: &Tab) -> Vec<TemplateSpace> {
    let mut members: Vec<_> =
        tab.members.iter().filter(|one| one.is_outdated(&tab.shown)).collect();
    members.retain(|one| permissions::may(&tab.visitor.caller, &one.space, SpaceAction::Run));
    members.sort_by_cached_key(|one| (one.is_in_use(app), &one.space.name));
    rows(app, members)
}

fn rows(app: &App, members: Vec<&Member>) -> Vec<TemplateSpace> {
    let lookup = Lookup::new(app);
    let views = SpaceViews::new(app, &lookup);
    let row = |member: &Member| {
        let knot_api::Space { id, name, owner, home, observed, update_available, .. } =
            views.show(&member.space);
        let in_use = member.is_in_use(app);
        TemplateSpace { id, name, owner, home, observed, update_available, in_use }
    };
    members.into_iter().take(MAX_ROWS).map(row).collect()
}

/// `/templates/{id}/spaces`: the spaces of a template.
#[derive(Template)]
#[template(path = "template_spaces.html")]
pub struct TemplateSpacesPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The template.
    pub saved: SavedTemplate,
    /// The first spaces, by name.
    pub spaces: Vec<TemplateSpace>,
}

/// A space on the pages of its template.
#[derive(Clone, Debug)]
pub struct TemplateSpace {
    /// The space's id.
    pub id: String,
    /// The space's name.
    pub name: String,
    /// Name of the owner.
    pub owner: String,
    /// Name of the home.
    pub home: String,
    /// The observed state.
    pub observed: Observed,
    /// Whether the space runs an older revision.
    pub update_available: bool,
    /// Whether the space was used in the last minutes.
    pub in_use: bool,
}

impl TemplateSpace {
    fn status(&self) -> Status {
        Status::of_space(self.observed)
    }
}
