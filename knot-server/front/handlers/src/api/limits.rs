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

use crate::api::endpoint::handlers;

handlers! {
    /// Returns what the caller's spaces use, and how much they may.
    GET_MY_LIMITS => mine { responses((status = 200, body = UserLimits)) }

    /// Returns what a user's spaces use, and how much they may. Requires the permission `users`.
    GET_USER_LIMITS => of_user { responses((status = 200, body = UserLimits)) }

    /// Changes a user's own limits. Requires the permission `users`, and all permissions of the user.
    ///
    /// Nothing stops if the user's spaces exceed a new limit.
    SET_USER_LIMITS => edit_user {
        request_body = Limits,
        responses((status = 200, body = UserLimits)),
    }

    /// Returns the limits of a group's members. Requires the permission `users`.
    GET_GROUP_LIMITS => of_group { responses((status = 200, body = Limits)) }

    /// Changes the limits of a group's members. Requires the permission `users`, and all permissions of the
    /// group's roles.
    ///
    /// They apply to each member separately. A user's own limits override them. If a user is in several
    /// groups, the largest limit applies.
    SET_GROUP_LIMITS => edit_group {
        request_body = Limits,
        responses((status = 200, body = Limits)),
    }

    /// Returns the limits of all users for whom no other limit applies. Requires the permission `users`.
    GET_DEFAULT_LIMITS => default { responses((status = 200, body = Limits)) }

    /// Changes the limits of all users for whom no other limit applies. Requires the permission `users`.
    SET_DEFAULT_LIMITS => edit_default {
        request_body = Limits,
        responses((status = 200, body = Limits)),
    }
}

type LimitsResult = Result<WithToken<Json<Limits>>, Problem>;
type UserLimitsResult = Result<WithToken<Json<UserLimits>>, Problem>;

async fn mine(State(app): State<App>, caller: Caller) -> UserLimitsResult {
    let user = caller_document(&app, &caller)?;
    Ok(answer_user(&app, &caller, &user))
}

async fn of_user(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> UserLimitsResult {
    permissions::check(&caller, Action::Users)?;
    let user = find_user(&app, &key)?;
    Ok(answer_user(&app, &caller, &user))
}

async fn edit_user(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<Limits>,
) -> UserLimitsResult {
    let user = limits::edit_user(&app, &caller, &key, &wanted).await?;
    Ok(answer_user(&app, &caller, &user))
}

async fn of_group(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
) -> LimitsResult {
    permissions::check(&caller, Action::Users)?;
    let group = groups::find(&app, &name)?;
    Ok(caller.answer(Json(show(&group.limits)), &document_token(&group)))
}

async fn edit_group(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
    Body(wanted): Body<Limits>,
) -> LimitsResult {
    let group = limits::edit_group(&app, &caller, &name, &wanted).await?;
    Ok(caller.answer(Json(show(&group.limits)), &document_token(&group)))
}

async fn default(State(app): State<App>, caller: Caller) -> LimitsResult {
    permissions::check(&caller, Action::Users)?;
    Ok(answer_default(&app, &caller))
}

async fn edit_default(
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
