//! Groups of users. Templates can be restricted to groups, and groups can have roles.

use axum::{Json, extract::State, http::StatusCode, response::Response};
use knot_api::{CreateGroup, Group, Groups};
use knot_core::{
    model::{self, User},
    replica::Committed,
};
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token, recent, tombstone_token},
    extract::PathParam,
    list::ListQuery,
};
use knot_server_rules::accounts::groups;
use knot_server_state::{access::Caller, app::App, problem::Problem};
use knot_server_views::groups::{all, show};

use crate::api::endpoint::handlers;

handlers! {
    /// Lists the groups that the caller may see.
    LIST_GROUPS => list { responses((status = 200, body = Groups)) }

    /// Creates a group. Requires the permission `users`, and all permissions of the group's roles.
    CREATE_GROUP => create { request_body = CreateGroup, responses((status = 201, body = Group)) }

    /// Deletes a group, if no template is restricted to it. Requires the permission `users`, and all
    /// permissions of the group's roles.
    DELETE_GROUP => delete { responses((status = 204)) }

    /// Adds a user to a group. Requires the permission `users`, and all permissions of the group's roles.
    ADD_MEMBER => add { responses((status = 200, body = Group)) }

    /// Removes a user from a group. Requires the permission `users`, and all permissions of the group's
    /// roles.
    REMOVE_MEMBER => remove { responses((status = 200, body = Group)) }

    /// Gives a role to all members of a group. Requires the permission `users`, and all permissions of
    /// this role and the group's others.
    GIVE_ROLE => grant { responses((status = 200, body = Group)) }

    /// Takes a role from a group. Requires the permission `users`, and all permissions of the group's
    /// roles.
    TAKE_ROLE => revoke { responses((status = 200, body = Group)) }
}

type GroupResult = Result<WithToken<Json<Group>>, Problem>;

async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let groups = all(&app, &caller);
    let mut token = recent::<model::Group>(&app.replica, |_| true);
    token.extend(&recent::<User>(&app.replica, |_| true));
    query.answer(&caller, &Groups { groups }, &token)
}

async fn create(
    State(app): State<App>,
    caller: Caller,
    Body(wanted): Body<CreateGroup>,
) -> Result<WithToken<(StatusCode, Json<Group>)>, Problem> {
    let group = groups::create(&app, &caller, wanted).await?;
    let shown = show(&app, &group);
    Ok(caller.answer((StatusCode::CREATED, Json(shown)), &document_token(&group)))
}

async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    let group = groups::delete(&app, &caller, &name).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &tombstone_token(group.into())))
}

async fn add(
    State(app): State<App>,
    caller: Caller,
    PathParam((group, user)): PathParam<(String, String)>,
) -> GroupResult {
    respond(&app, &caller, &groups::add(&app, &caller, &group, &user).await?)
}

async fn remove(
    State(app): State<App>,
    caller: Caller,
    PathParam((group, user)): PathParam<(String, String)>,
) -> GroupResult {
    respond(&app, &caller, &groups::remove(&app, &caller, &group, &user).await?)
}

async fn grant(
    State(app): State<App>,
    caller: Caller,
    PathParam((group, role)): PathParam<(String, String)>,
) -> GroupResult {
    respond(&app, &caller, &groups::grant(&app, &caller, &group, &role).await?)
}

async fn revoke(
    State(app): State<App>,
    caller: Caller,
    PathParam((group, role)): PathParam<(String, String)>,
) -> GroupResult {
    respond(&app, &caller, &groups::revoke(&app, &caller, &group, &role).await?)
}

/// Returns the response to a change of a group, with the group's new state.
fn respond(app: &App, caller: &Caller, committed: &Committed<model::Group>) -> GroupResult {
    let group = app.replica.get(committed.id).ok_or_else(Problem::internal)?;
    Ok(caller.answer(Json(show(app, &group)), &committed.token()))
}
