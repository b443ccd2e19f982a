//! Editing and sharing spaces.

use axum::{extract::State, http::StatusCode};
use knot_api::{EditSpace, ForUser, Space};
use knot_server_http::http::{body::Body, extract::PathParam};
use knot_server_rules::spaces::edit;
use knot_server_state::{access::Caller, app::App};

use super::{SpaceResult, respond, respond_quietly};

/// Changes a space. Fields that are left out stay as they are.
#[utoipa::path(
    patch, path = "/spaces/{space}", tag = "spaces", request_body = EditSpace,
    responses((status = 200, body = Space)),
    params(("space" = String, Path, description = "The space's name or id."))
)]
pub(in crate::api) async fn edit(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<EditSpace>,
) -> SpaceResult {
    let committed = edit::edit(&app, &caller, &key, wanted).await?;
    respond_quietly(&app, &caller, StatusCode::OK, &committed)
}

/// Shares a space with a user, who can then see it, open terminals in it, start it and stop it.
#[utoipa::path(
    post, path = "/spaces/{space}/shares", tag = "spaces", request_body = ForUser,
    responses((status = 200, body = Space)),
    params(("space" = String, Path, description = "The space's name or id."))
)]
pub(in crate::api) async fn share(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(ForUser { user }): Body<ForUser>,
) -> SpaceResult {
    let committed = edit::share(&app, &caller, &key, &user).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}

/// Stops sharing a space with a user.
///
/// This overrides concurrent requests on other servers that share it.
#[utoipa::path(
    post, path = "/spaces/{space}/unshare", tag = "spaces", request_body = ForUser,
    responses((status = 200, body = Space)),
    params(("space" = String, Path, description = "The space's name or id."))
)]
pub(in crate::api) async fn unshare(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(ForUser { user }): Body<ForUser>,
) -> SpaceResult {
    let committed = edit::unshare(&app, &caller, &key, &user).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}
