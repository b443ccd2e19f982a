//! Limits on what the spaces of one user may use together: those of a user, of a group's members, and
//! of all users.

use axum::{Json, extract::State};
use knot_api::{Limits, UserLimits};
use knot_core::{
    id::Id,
    model::{DefaultLimits, Group, Space, User},
    replica::Doc,
};
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token, recent},
    extract::PathParam,
};
use knot_server_rules::accounts::{
    groups,
    limits::{self, show},
};
use knot_server_state::{
    access::{
        Caller,
        lookup::{caller_document, find_user},
        permissions::{self, Action},
    },
    app::App,
    problem::Problem,
};
use knot_server_views::limits::of;

type LimitsResult = Result<WithToken<Json<Limits>>, Problem>;
type UserLimitsResult = Result<WithToken<Json<UserLimits>>, Problem>;

/// Returns what the caller's spaces use, and how much they may.
#[utoipa::path(get, path = "/me/limits", tag = "limits", responses((status = 200, body = UserLimits)))]
pub(super) async fn mine(State(app): State<App>, caller: Caller) -> UserLimitsResult {
    let user = caller_document(&app, &caller)?;
    Ok(answer_user(&app, &caller, &user))
}

/// Returns what a user's spaces use, and how much they may. Requires the permission `users`.
#[utoipa::path(
    get, path = "/users/{user}/limits", tag = "limits",
    responses((status = 200, body = UserLimits)),
    params(("user" = String, Path, description = "The user's name or id."))
)]
pub(super) async fn of_user(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> UserLimitsResult {
    permissions::check(&caller, Action::Users)?;
    let user = find_user(&app, &key)?;
    Ok(answer_user(&app, &caller, &user))
}

/// Changes a user's own limits. Requires the permission `users`, and all permissions of the user.
///
/// Nothing stops if the user's spaces exceed a new limit.
#[utoipa::path(
    patch, path = "/users/{user}/limits", tag = "limits", request_body = Limits,
    responses((status = 200, body = UserLimits)),
    params(("user" = String, Path, description = "The user's name or id."))
)]
pub(super) async fn edit_user(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<Limits>,
) -> UserLimitsResult {
    let user = limits::edit_user(&app, &caller, &key, &wanted).await?;
    Ok(answer_user(&app, &caller, &user))
}

/// Returns the limits of a group's members. Requires the permission `users`.
#[utoipa::path(
    get, path = "/groups/{group}/limits", tag = "limits", responses((status = 200, body = Limits)),
    params(("group" = String, Path, description = "The group's name."))
)]
pub(super) async fn of_group(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
) -> LimitsResult {
    permissions::check(&caller, Action::Users)?;
    let group = groups::find(&app, &name)?;
    Ok(caller.answer(Json(show(&group.limits)), &document_token(&group)))
}

/// Changes the limits of a group's members. Requires the permission `users`, and all permissions of the
/// group's roles.
///
/// They apply to each member separately. A user's own limits override them. If a user is in several
/// groups, the largest limit applies.
#[utoipa::path(
    patch, path = "/groups/{group}/limits", tag = "limits", request_body = Limits,
    responses((status = 200, body = Limits)),
    params(("group" = String, Path, description = "The group's name."))
)]
pub(super) async fn edit_group(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
    Body(wanted): Body<Limits>,
) -> LimitsResult {
    let group = limits::edit_group(&app, &caller, &name, &wanted).await?;
    Ok(caller.answer(Json(show(&group.limits)), &document_token(&group)))
}

/// Returns the limits of all users for whom no other limit applies. Requires the permission `users`.
#[utoipa::path(get, path = "/limits", tag = "limits", responses((status = 200, body = Limits)))]
pub(super) async fn default(State(app): State<App>, caller: Caller) -> LimitsResult {
    permissions::check(&caller, Action::Users)?;
    Ok(answer_default(&app, &caller))
}

/// Changes the limits of all users for whom no other limit applies. Requires the permission `users`.
#[utoipa::path(
    patch, path = "/limits", tag = "limits", request_body = Limits,
    responses((status = 200, body = Limits))
)]
pub(super) async fn edit_default(
    State(app): State<App>,
    caller: Caller,
    Body(wanted): Body<Limits>,
) -> LimitsResult {
    limits::edit_default(&app, &caller, &wanted).await?;
    Ok(answer_default(&app, &caller))
}

fn answer_default(app: &App, caller: &Caller) -> WithToken<Json<Limits>> {
    let default = app.replica.get(DefaultLimits::id());
    let token = default.as_ref().map(document_token).unwrap_or_default();
    let limits = default.map(|default| show(&default.limits)).unwrap_or_default();
    caller.answer(Json(limits), &token)
}

fn answer_user(app: &App, caller: &Caller, user: &Doc<User>) -> WithToken<Json<UserLimits>> {
    let owns =
        |space: Id<Space>| app.replica.get(space).is_some_and(|space| space.owner() == user.id());
    let mut token = document_token(user);
    token.extend(&recent::<Group>(&app.replica, |_| true));
    token.extend(&recent::<DefaultLimits>(&app.replica, |_| true));
    token.extend(&recent::<Space>(&app.replica, owns));
    caller.answer(Json(of(app, user)), &token)
}
