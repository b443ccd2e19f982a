//! The page that recovers the spaces of a lost server.

use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};

use super::Visitor;
use crate::{
    access::{App, lookup::server_name},
    api::{
        caller::PathParam,
        spaces::recover::{find_lost, plan_all},
        types::RecoverSpace,
    },
    pages::{RecoveryPage, html},
};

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
    let (shown, _) = plan_all(&app, &visitor.caller, server_id, &request).await;
    let (chrome, server) = (visitor.chrome, server_name(&app, server_id));
    html(&RecoveryPage { chrome, server, server_id, spaces: shown.spaces }).into_response()
}
