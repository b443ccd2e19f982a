//! Editing and sharing spaces.

use axum::{extract::State, http::StatusCode};
use knot_api::{EditSpace, ForUser, Space};
use knot_server_http::http::{body::Body, extract::PathParam};
use knot_server_rules::spaces::edit;
use knot_server_state::{access::Caller, app::App};

use super::{SpaceResult, respond, respond_quietly};
use crate::api::endpoint::handlers;

handlers! {
    /// Changes a space. Fields that are left out stay as they are.
    CHANGE_SPACE => edit { request_body = EditSpace, responses((status = 200, body = Space)) }

    /// Shares a space with a user, who can then see it, open terminals in it, start it and stop it.
    ///
    /// Until its owner consents, the space loses its owner's secrets, its secret parameters and the network of its owner's
    /// other spaces. If it runs with any of these, the response has `awaits_restart`, and the user can enter it only
    /// after its next start.
    SHARE_SPACE => share { request_body = ForUser, responses((status = 200, body = Space)) }

    /// Stops sharing a space with a user.
    ///
    /// This overrides concurrent requests on other servers that share it.
    UNSHARE_SPACE => unshare { request_body = ForUser, responses((status = 200, body = Space)) }
}

async fn edit(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<EditSpace>,
) -> SpaceResult {
    let committed = edit::edit(&app, &caller, &key, wanted).await?;
    respond_quietly(&app, &caller, StatusCode::OK, &committed)
}

async fn share(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(ForUser { user }): Body<ForUser>,
) -> SpaceResult {
    let committed = edit::share(&app, &caller, &key, &user).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}

async fn unshare(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(ForUser { user }): Body<ForUser>,
) -> SpaceResult {
    let committed = edit::unshare(&app, &caller, &key, &user).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}
