//! Roles: named sets of permissions, which users and groups can have.

use axum::{Json, extract::State, http::StatusCode, response::Response};
use knot_api::{RequireSecondFactor, Role, Roles, SetRole};
use knot_core::model;
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token, recent, tombstone_token},
    extract::PathParam,
    list::ListQuery,
};
use knot_server_rules::accounts::roles;
use knot_server_state::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    app::App,
    problem::Problem,
};
use knot_server_views::roles::{all, show};

use crate::api::endpoint::handlers;

handlers! {
    /// Lists all roles. Requires the permission `users`.
    LIST_ROLES => list { responses((status = 200, body = Roles)) }

    /// Creates a role, or changes what it grants. Requires the permission `users`, and every permission
    /// that the role grants or granted.
    ///
    /// Users and groups that have the role gain or lose permissions at once.
    SET_ROLE => set { request_body = SetRole, responses((status = 200, body = Role)) }

    /// Makes a role, which can be built in, count only for users who have signed in with a second factor.
    /// Or lifts that requirement.
    ///
    /// API tokens and SSH keys count if the user created them in such a session. Requires the permission
    /// `users`, and every permission that the role grants.
    REQUIRE_SECOND_FACTOR => require_second_factor {
        request_body = RequireSecondFactor,
        responses((status = 200, body = Role)),
    }

    /// Deletes a role. Its users and groups lose what it grants. Requires the permission `users`, and
    /// every permission that the role grants.
    DELETE_ROLE => delete { responses((status = 204)) }
}

async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    permissions::check(&caller, Action::Users)?;
    let roles = all(&app);
    query.answer(&caller, &Roles { roles }, &recent::<model::Role>(&app.replica, |_| true))
}

async fn set(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
    Body(wanted): Body<SetRole>,
) -> Result<WithToken<Json<Role>>, Problem> {
    let committed = roles::set(&app, &caller, name, wanted).await?;
    let role = app.replica.get(committed.id).ok_or_else(Problem::internal)?;
    Ok(caller.answer(Json(show(&role)), &document_token(&role)))
}

async fn require_second_factor(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
    Body(RequireSecondFactor { required }): Body<RequireSecondFactor>,
) -> Result<WithToken<Json<Role>>, Problem> {
    let committed = roles::require_second_factor(&app, &caller, &name, required).await?;
    let role = all(&app).into_iter().find(|role| role.name == name);
    Ok(caller.answer(Json(role.ok_or_else(Problem::internal)?), &committed.token()))
}

async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    let role = roles::delete(&app, &caller, &name).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &tombstone_token(role.into())))
}
