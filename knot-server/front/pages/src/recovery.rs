//! The page that recovers the spaces of a lost server.

use askama::Template;
use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_api::{RecoverSpace, Recovery};
use knot_core::id::ServerId;
use knot_server_http::{html::html, http::extract::PathParam};
use knot_server_rules::spaces::recover::{find_lost, preview_all};
use knot_server_state::app::{App, cluster::server_name};

use super::{Chrome, visitor::Visitor};

/// `/servers/{id}/recover`.
#[derive(Template)]
#[template(path = "recovery.html")]
pub struct RecoveryPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The name of the lost server.
    pub server: String,
    /// Its id.
    pub server_id: ServerId,
    /// The outcome that a recovery would have for each space.
    pub spaces: Vec<Recovery>,
}

impl RecoveryPage {
    fn recoverable(&self) -> usize {
        self.spaces.iter().filter(|space| space.server.is_some()).count()
    }
}

pub(super) async fn page(
    State(app): State<App>,
    visitor: Visitor,
    PathParam(key): PathParam,
) -> Response {
    let request = RecoverSpace::default();
    let server_id = match find_lost(&app, &key, &request) {
        Ok(server) => server,
        Err(problem) => return visitor.show_problem(problem),
    };
    let shown = preview_all(&app, &visitor.caller, server_id, &request).await;
    let (chrome, server) = (visitor.chrome, server_name(&app, server_id));
    html(&RecoveryPage { chrome, server, server_id, spaces: shown.spaces }).into_response()
}
