//! The spaces of a template, and the order in which an update restarts them.

use std::{collections::BTreeMap, time::Duration};

use askama::Template;
use axum::{extract::State, response::Response};
use knot_api::Observed;
use knot_core::{
    id::Id,
    model::{self, Space},
    replica::Doc,
};
use knot_facts::{indexes::Among, tally::Tally};
use knot_server_rules::templates::check::running_config;
use knot_server_state::{
    access::{
        Caller, Lookup,
        permissions::{self, SpaceAction},
    },
    app::App,
    auth::roles::Permission,
};
use knot_server_views::{feed::item::report, spaces::SpaceViews, status::Status};

use super::{SavedTemplate, Tab};
use crate::Chrome;

/// Maximum number of spaces on a page.
const MAX_ROWS: usize = 50;
/// How long after its last use a space counts as in use.
const IN_USE_FOR: Duration = Duration::from_secs(5 * 60);

/// The status of each listed space, by its id. It is not a field of [`TemplateSpace`], because programs construct that.
type Statuses = BTreeMap<String, Status>;

/// The numbers of a template's spaces.
#[derive(Default)]
pub(super) struct Members {
    pub(super) spaces: usize,
    /// The running ones, by the config hash with which they were started.
    pub(super) running: BTreeMap<String, usize>,
}

impl Members {
    /// Counts the spaces that a caller may see, for each template.
    pub(super) fn of_all(app: &App, caller: &Caller) -> BTreeMap<Id<model::Template>, Self> {
        let mut all = BTreeMap::<_, Self>::new();
        let mut add = |template, config: Option<String>, count: usize| {
            let members = all.entry(template).or_default();
            members.spaces += count;
            if let Some(config) = config {
                *members.running.entry(config).or_default() += count;
            }
        };
        if caller.may(Permission::SeeSpaces) {
            Tally::read(&app.replica, |tally| {
                tally
                    .classes()
                    .for_each(|(class, count)| add(class.template, class.config.clone(), count));
            });
        } else {
            let spaces = Lookup::new(app).visible(caller, Among::All);
            spaces.for_each(|space| add(space.template, running_config(app, &space), 1));
        }
        all
    }

    pub(super) fn outdated(&self, template: &knot_api::Template) -> usize {
        let outdated = self.running.iter().filter(|(config, _)| is_outdated(config, template));
        outdated.map(|(_, count)| count).sum()
    }
}

fn is_outdated(config: &str, template: &knot_api::Template) -> bool {
    !template.config_hash.is_empty() && config != template.config_hash
}

fn is_in_use(app: &App, space: &Doc<Space>) -> bool {
    report(app, space).is_some_and(|report| report.idle < IN_USE_FOR.as_secs())
}

pub(crate) async fn page(State(app): State<App>, tab: Tab) -> Response {
    let (spaces, statuses) = rows(&app, visible(&app, &tab));
    let page = |chrome, saved| TemplateSpacesPage { chrome, saved, spaces };
    tab.render_with(&[("statuses", &statuses)], page)
}

/// Returns the first outdated spaces that the visitor may restart. Spaces in use come last.
pub(super) fn to_update(app: &App, tab: &Tab) -> Vec<TemplateSpace> {
    let outdated = visible(app, tab).filter(|space| {
        running_config(app, space).is_some_and(|config| is_outdated(&config, &tab.shown))
    });
    let mut spaces: Vec<_> = outdated.take(tab.members.outdated(&tab.shown)).collect();
    spaces.retain(|space| permissions::may(&tab.visitor.caller, space, SpaceAction::Run));
    spaces.sort_by_cached_key(|space| is_in_use(app, space));
    rows(app, spaces.into_iter()).0
}

/// Returns the template's spaces that the visitor may see, by name.
fn visible(app: &App, tab: &Tab) -> impl Iterator<Item = Doc<Space>> + use<> {
    Lookup::new(app).visible(&tab.visitor.caller, Among::Template(tab.template.id()))
}

fn rows(app: &App, spaces: impl Iterator<Item = Doc<Space>>) -> (Vec<TemplateSpace>, Statuses) {
    let lookup = Lookup::new(app);
    let views = SpaceViews::new(app, &lookup);
    let row = |space: Doc<Space>| {
        let view = views.show(&space);
        let status = (view.id.clone(), Status::of_view(&view));
        let knot_api::Space { id, name, owner, home, observed, update_available, .. } = view;
        let in_use = is_in_use(app, &space);
        (TemplateSpace { id, name, owner, home, observed, update_available, in_use }, status)
    };
    spaces.take(MAX_ROWS).map(row).unzip()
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
    fn status(&self, statuses: Option<&Statuses>) -> Status {
        let known = statuses.and_then(|all| all.get(&self.id)).copied();
        known.unwrap_or_else(|| Status::of_space(self.observed))
    }
}
