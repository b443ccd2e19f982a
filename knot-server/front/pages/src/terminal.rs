//! The pages with terminals: those of a space, and one in a service.
//!
//! Agents do not know users. So the id of each terminal that the page creates begins with a *mark* of
//! its user, by which any browser finds the user's terminals. A mark grants nothing.

use askama::Template;
use axum::{
    extract::State,
    http::header,
    response::{IntoResponse, Response},
};
use knot_core::{clock::Timestamp, id::Id, model::User};
use knot_server_http::{
    html::{headers::TERMINAL_POLICY, html, html_with_value},
    http::extract::PathParam,
    ports::editor,
};
use knot_server_state::{
    access::{Lookup, lookup::user_name},
    app::App,
};
use knot_server_views::{ports, spaces::SpaceViews};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::{shown_port, visitor::Visitor};

/// Maximum number of ports without a name in the bar. More would push the tabs and the menu out of it.
const MAX_UNNAMED_PORTS: usize = 2;

/// `/spaces/{id}/terminal`: the terminals of a space, in tabs and splits. The page has no navigation.
#[derive(Default, Template)]
#[template(path = "terminal.html")]
pub struct TerminalPage {
    /// The space's id.
    pub id: String,
    /// The space's name.
    pub name: String,
    /// Name of the server that the terminal is connected through.
    pub server: String,
    /// The message of `knot notify`; empty for none.
    pub banner: String,
    /// The id for the user's first terminal. Its first group of digits is the user's mark.
    pub first: Uuid,
    /// The other users of the space, as mark and name.
    pub others: Vec<(String, String)>,
    /// The ports that a browser can open, as name and URL. Named ones come first.
    pub apps: Vec<(String, String)>,
}

impl TerminalPage {
    /// Renders the page, with a link to the editor if the space has one.
    fn respond(self, editor: Option<String>) -> Response {
        let page = html_with_value(&self, "editor", &editor);
        ([(header::CONTENT_SECURITY_POLICY, TERMINAL_POLICY)], page).into_response()
    }
}

impl IntoResponse for TerminalPage {
    fn into_response(self) -> Response {
        self.respond(None)
    }
}

/// How long the id of a first terminal stays the same, in milliseconds. Agents remember an ended
/// terminal for as long, so no id names two terminals.
const FIRST_ID_PERIOD: i64 = 10 * 60 * 1_000;
/// Maximum number of apps in the bar.
const MAX_APPS: usize = 3;

pub(super) async fn page(
    State(app): State<App>,
    visitor: Visitor,
    PathParam(key): PathParam,
) -> Response {
    let lookup = Lookup::new(&app);
    let space = match lookup.find_to_enter(&visitor.caller, &key) {
        Ok(space) => space,
        Err(problem) => return visitor.show_problem(problem),
    };
    let editor = editor::url(&app, &space).await;
    let shown = SpaceViews::new(&app, &lookup).show(&space);
    let users = space.shared_with().chain([space.owner()]);
    let others = users.filter(|user| *user != visitor.caller.user);
    let first = first_terminal(visitor.caller.user, &shown);
    let ports = ports::seen_by(&app, &visitor.caller, &space).await.ports;
    let named = ports.iter().filter_map(|port| Some((port.name.clone()?, port.link()?.to_owned())));
    let unnamed = ports.iter().filter(|port| port.name.is_none()).filter_map(|port| {
        Some((format!("{} {}", shown_port::title(port), port.number), port.link()?.to_owned()))
    });
    let apps = named.chain(unnamed.take(MAX_UNNAMED_PORTS));
    TerminalPage {
        id: shown.id,
        name: shown.name,
        server: visitor.chrome.server,
        banner: visitor.chrome.banner,
        first,
        others: others.map(|user| (format!("{:08x}", mark(user)), user_name(&app, user))).collect(),
        apps: apps.take(MAX_APPS).collect(),
    }
    .respond(editor)
}

/// `/spaces/{id}/services/{service}/terminal`: one shell in a service, which ends with the page.
#[derive(Template)]
#[template(path = "service_terminal.html")]
struct ServiceTerminalPage {
    id: String,
    name: String,
    service: String,
    banner: String,
}

pub(super) async fn in_service(
    State(app): State<App>,
    visitor: Visitor,
    PathParam((key, service)): PathParam<(String, String)>,
) -> Response {
    let lookup = Lookup::new(&app);
    let space = match lookup.find_to_enter(&visitor.caller, &key) {
        Ok(space) => space,
        Err(problem) => return visitor.show_problem(problem),
    };
    let knot_api::Space { id, name, .. } = SpaceViews::new(&app, &lookup).show(&space);
    let page = ServiceTerminalPage { id, name, service, banner: visitor.chrome.banner };
    ([(header::CONTENT_SECURITY_POLICY, TERMINAL_POLICY)], html(&page)).into_response()
}

/// Returns the id for a user who has no terminal yet. Windows that open at the same time get the same
/// id from any server, and so share one shell.
fn first_terminal(user: Id<User>, space: &knot_api::Space) -> Uuid {
    let period = Timestamp::now().0 / FIRST_ID_PERIOD;
    Uuid::from_fields(mark(user), 0, 0, &hash(&format!("{:?} {period}", space.generation)))
}

fn mark(user: Id<User>) -> u32 {
    u32::from_be_bytes(hash(&user.to_string()))
}

fn hash<const N: usize>(text: &str) -> [u8; N] {
    Sha256::digest(text).first_chunk().copied().unwrap_or([0; N])
}
