//! The pages of all servers and of one.

use axum::{extract::State, response::Response};

use super::Visitor;
use crate::{
    access::{
        App, Caller, Lookup, Problem,
        lookup::{find_server, server_names},
        permissions::{self, Action},
    },
    api::{caller::PathParam, servers::show, spaces::views::SpaceViews},
    pages::{ServerPage, ServersPage, html},
};

/// Maximum number of spaces on the page of a server.
const MAX_SPACES: usize = 12;

pub(super) async fn list(State(app): State<App>, visitor: Visitor) -> Response {
    html(&ServersPage {
        may_manage: may_manage(&visitor.caller),
        chrome: visitor.chrome,
        overview: app.cluster.overview(&app.replica),
    })
}

pub(super) async fn one(
    State(app): State<App>,
    visitor: Visitor,
    PathParam(key): PathParam,
) -> Response {
    match details(&app, &visitor, &key) {
        Ok(page) => html(&page),
        Err(problem) => visitor.show_problem(problem),
    }
}

fn details(app: &App, visitor: &Visitor, key: &str) -> Result<ServerPage, Problem> {
    let document = find_server(app, key)?;
    let mut members = app.cluster.overview(&app.replica).servers.into_iter();
    let server = members.find(|member| member.id == document.id());
    let lookup = Lookup::new(app);
    let views = SpaceViews::new(app, &lookup);
    let mut spaces = lookup.spaces_of(&visitor.caller);
    spaces.retain(|space| space.placement.server.0 == document.id().uuid());
    spaces.sort_by(|a, b| (&a.name, a.id()).cmp(&(&b.name, b.id())));
    Ok(ServerPage {
        chrome: visitor.chrome.clone(),
        server: server.ok_or_else(|| Problem::not_found("server", key))?,
        member: show(app, &document, &server_names(app)),
        spaces: spaces.iter().take(MAX_SPACES).map(|space| views.show(space)).collect(),
        visible_spaces: spaces.len(),
        may_manage: may_manage(&visitor.caller),
    })
}

fn may_manage(caller: &Caller) -> bool {
    permissions::check(caller, Action::InviteServer).is_ok()
}
