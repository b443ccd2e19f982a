//! The list of spaces.

mod checklist;
mod order;
mod query;
mod select;

use std::{collections::BTreeMap, fmt};

use askama::Template;
use axum::{
    Extension,
    extract::State,
    http::HeaderMap,
    response::{IntoResponse as _, Response},
};
use knot_api::{Offer, counted};
use knot_server_http::{
    html::html_with_values,
    http::{causality::recent, extract::QueryParams},
    ports::editor,
};
use knot_server_state::{
    access::{Lookup, may_enter, permissions},
    app::App,
    problem::Problem,
};
use knot_server_views::{feed::Feed, offers};

use self::checklist::Checklist;
use super::{Chrome, SpaceRow, TemplateChoice, new_space::choices, rows::Scope, visitor::Visitor};

pub(crate) use order::Order;
pub(crate) use query::PAGE_LEN;
pub use query::{Column, SpaceQuery};

/// With at most this number of spaces, the page also offers templates.
const FEW_SPACES: usize = 6;
/// The number of templates that can be started in one click.
const QUICK_STARTS: usize = 3;

/// `/`: the spaces that the user may see.
#[derive(Template)]
#[template(path = "spaces.html")]
pub struct SpacesPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The filters, the order and the page.
    pub query: SpaceQuery,
    /// The spaces on this page.
    pub spaces: Vec<SpaceRow>,
    /// Figures about the spaces on all pages.
    pub counts: SpaceCounts,
    /// The templates that the user can create spaces from, the most used first.
    pub templates: Vec<TemplateChoice>,
    /// The spaces that other users want to give to the user.
    pub offers: Vec<Offer>,
}

impl SpacesPage {
    fn quick_starts(&self) -> Vec<&TemplateChoice> {
        self.templates.iter().filter(|template| !template.needs_input).take(QUICK_STARTS).collect()
    }

    /// Returns the templates that have a tile. The tile of one that needs input opens the form.
    fn tiles(&self) -> Vec<&TemplateChoice> {
        self.templates.iter().take(QUICK_STARTS).collect()
    }

    /// Returns each scope with its label and its number of spaces.
    fn scopes(&self) -> [(Scope, &str, usize); 3] {
        let SpaceCounts { mine, shared, all, .. } = self.counts;
        [(Scope::Mine, "Mine", mine), (Scope::Shared, "Shared", shared), (Scope::All, "All", all)]
    }

    /// Returns the name of each filter that has a menu, its value, and its possible values.
    fn facets(&self) -> [(&str, &str, &BTreeMap<String, usize>); 3] {
        let Self { query, counts, .. } = self;
        [
            ("status", &query.status, &counts.by_status),
            ("template", &query.template, &counts.by_template),
            ("server", &query.server, &counts.by_server),
        ]
    }
}

/// The ways from the list into an editor.
#[derive(Clone, Default)]
struct Shortcuts {
    /// Whether one of the user's templates allows repositories.
    has_repositories: bool,
    /// Whether the cluster has an editor. Rows then have a small button for the terminal.
    has_editor: bool,
    /// The URL of each editor, or the path of the page that waits for it, by the id of its space.
    editors: BTreeMap<String, String>,
}

impl Shortcuts {
    fn editor(&self, space: &SpaceRow) -> Option<&String> {
        self.editors.get(&space.id)
    }
}

/// Numbers of spaces.
#[derive(Clone, Debug, Default)]
pub struct SpaceCounts {
    /// All that the user may see.
    pub all: usize,
    /// The user's own.
    pub mine: usize,
    /// Those that are shared with the user.
    pub shared: usize,
    /// Those of each offline server, by its name.
    pub outages: BTreeMap<String, Outage>,
    /// Those that match the filters.
    pub matching: usize,
    /// Matching ones that run an older revision of their template.
    pub outdated: usize,
    /// Matching ones by the word for their state.
    pub by_status: BTreeMap<String, usize>,
    /// Matching ones by the name of their template.
    pub by_template: BTreeMap<String, usize>,
    /// Matching ones by the name of their home.
    pub by_server: BTreeMap<String, usize>,
    /// New ones that are left out, because they would move the rows of the open page.
    pub waiting: usize,
}

/// The spaces of an offline server.
#[derive(Clone, Copy, Debug, Default)]
pub struct Outage {
    /// How many are reached through other servers.
    pub working: usize,
    /// How many cannot be used.
    pub waiting: usize,
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.working > 0 {
            write!(f, "You can still use {} on it. ", counted(self.working, "running space"))?;
        }
        match self.waiting {
            0 => Ok(()),
            1 => f.write_str("1 space waits for it."),
            waiting => write!(f, "{waiting} spaces wait for it."),
        }
    }
}

/// The header in which an open page names its rows when it refreshes.
pub(crate) const SHOWN: &str = "knot-shown";

pub(super) async fn page(
    State(app): State<App>,
    Extension(feed): Extension<Feed>,
    visitor: Visitor,
    headers: HeaderMap,
    query: Result<QueryParams<SpaceQuery>, Problem>,
) -> Response {
    let QueryParams(mut query) = match query {
        Ok(query) => query,
        Err(problem) => return visitor.show_problem(problem),
    };
    let Visitor { caller, chrome } = visitor;
    let shown = headers.get(SHOWN).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let (rows, counts) =
        feed.spaces(&app, |table| select::select(table, &caller, &mut query, shown)).await;
    let mut editors = BTreeMap::new();
    let spaces: Vec<_> = rows.iter().map(|space| space.row(&app, &caller)).collect();
    for (space, row) in rows.iter().zip(&spaces) {
        if (row.enterable || row.offers_start() || row.desired == knot_api::Desired::Running)
            && may_enter(&app, &caller, &space.doc)
            && let Some(url) = editor::url(&app, &space.doc).await
        {
            // A space can be entered while it starts, but its checkout may still be empty then.
            let is_ready = row.enterable && row.observed != knot_api::Observed::Starting;
            let url = if is_ready { url } else { format!("/spaces/{}?then=editor", row.id) };
            editors.insert(row.id.clone(), url);
        }
    }
    let templates = choices(&app, &caller);
    let has_repositories = templates.iter().any(|(template, _)| !template.repositories.is_empty());
    let lookup = Lookup::new(&app);
    let token = recent(&app.replica, |id| {
        lookup.space(id).is_some_and(|space| permissions::may_see(&caller, &space))
    });
    let page = SpacesPage {
        chrome,
        query,
        spaces,
        counts,
        templates: templates.into_iter().map(|(_, choice)| choice).collect(),
        offers: offers::all(&app, &lookup, &caller),
    };
    let checklist = Checklist::new(&app, &caller);
    let shortcuts = Shortcuts { has_repositories, has_editor: editor::is_offered(&app), editors };
    let page = html_with_values(&page, &[("checklist", &checklist), ("shortcuts", &shortcuts)]);
    caller.answer(page, &token).into_response()
}
