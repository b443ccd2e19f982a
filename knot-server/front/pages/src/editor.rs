//! The page that adds the editor which all spaces get in the browser.

use askama::Template;
use axum::{extract::State, response::Response};
use knot_api::{EditorRelease, KnownEditor};
use knot_server_http::html::html;
use knot_server_rules::cluster::editor;
use knot_server_state::app::App;

use super::{Chrome, visitor::Visitor};

/// `/editor`.
#[derive(Template)]
#[template(path = "editor.html")]
struct EditorPage {
    chrome: Chrome,
    releases: Vec<EditorRelease>,
    /// The values that the form begins with; empty if knot knows no release, or the cluster has an editor.
    known: KnownEditor,
    has_domain: bool,
}

pub(super) async fn page(State(app): State<App>, visitor: Visitor) -> Response {
    if let Err(problem) = editor::check(&visitor.caller) {
        return visitor.show_problem(problem);
    }
    let has_domain = app.ports().is_some_and(|ports| ports.domain.is_some());
    let shown = knot_server_views::editor::show(&app);
    let known = shown.known.filter(|_| shown.releases.is_empty()).unwrap_or_default();
    html(&EditorPage { chrome: visitor.chrome, releases: shown.releases, known, has_domain })
}
