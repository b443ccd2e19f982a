//! Users: listing, creating and changing them.

pub(super) mod credentials;
mod delete;
mod reset;
mod status;

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::Response,
};
use knot_api::{CreateUser, EditUser, PasswordLink, User, Users};
use knot_core::{
    model::{self, Basis, Group, Role},
    replica::Committed,
};
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token, recent},
    extract::PathParam,
    idempotency::idempotency_key,
    list::ListQuery,
};
use knot_server_rules::accounts::manage_users::{self, Created};
use knot_server_state::{
    access::{
        Caller,
        lookup::find_user,
        permissions::{self, Action},
    },
    app::App,
    names::users::by_name,
    problem::Problem,
};
use knot_server_views::users::to_api;
use serde_json::json;

use self::reset::password_link;
use crate::api::endpoint::handlers;

handlers! {
    mod credentials, delete, reset, status;

    /// Lists all users. Requires the permission `users`.
    LIST_USERS => list { responses((status = 200, body = Users)) }

    /// Creates a user, who then chooses a password on the page of the returned link.
    ///
    /// Requires the permission `users`, and all permissions that the user gets.
    CREATE_USER => create {
        request_body = CreateUser,
        responses(
            (status = 201, body = PasswordLink),
            (status = 200, body = PasswordLink, description = "The user already existed.")
        ),
        params((
            "idempotency-key" = Option<String>, Header,
            description = "Makes the request safe to retry, through any server. For example a \
                           UUID."
        )),
    }

    /// Returns a user. Requires the permission `users`.
    GET_USER => get { responses((status = 200, body = User)) }

    /// Changes a user's name or roles. Fields that are left out stay as they are.
    ///
    /// Requires the permission `users`, and all permissions that the user has or gets. Nobody can change
    /// their own roles.
    CHANGE_USER => edit { request_body = EditUser, responses((status = 200, body = User)) }
}

type UserResult = Result<WithToken<Json<User>>, Problem>;
type LinkResult = Result<WithToken<(StatusCode, Json<PasswordLink>)>, Problem>;

async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    permissions::check(&caller, Action::Users)?;
    let start = query.start::<Users>();
    let sorted = by_name(&app.replica);
    let sorted = match (query.condition("name"), start.from) {
        (Some(name), _) => sorted.key(name.to_owned()),
        (None, Some(from)) if start.field == "name" && start.descending => sorted.range(..=from),
        (None, Some(from)) if start.field == "name" => sorted.range(from..),
        (None, _) => sorted.all(),
    };
    let sorted = if start.descending { sorted.rev() } else { sorted };
    let mut rows = sorted.iter().map(|(_, user)| to_api(&app, &user));
    let unordered = if start.field == "name" { Vec::new() } else { rows.by_ref().collect() };
    let field = |user: &User, name: &str| match name {
        "id" => user.id.as_str().into(),
        "name" => user.name.as_str().into(),
        _ => json!(user).get(name).cloned().unwrap_or_default(),
    };
    let page = query.select_from::<Users, _>(rows, unordered, field)?;
    let mut token = recent::<model::User>(&app.replica, |_| true);
    token.extend(&recent::<Group>(&app.replica, |_| true));
    token.extend(&recent::<Role>(&app.replica, |_| true));
    query.answer_page(&caller, &Users { users: page.rows }, page.next, &token)
}

async fn create(
    State(app): State<App>,
    caller: Caller,
    headers: HeaderMap,
    Body(wanted): Body<CreateUser>,
) -> LinkResult {
    let key = idempotency_key(&headers)?;
    let Created { user, is_new, groups } = manage_users::create(&app, &caller, wanted, key).await?;
    // Once the user has chosen a password, repeating the request returns a link that no longer
    // works, instead of a new one.
    let link = password_link(&app, &caller, &user, Basis::default())?;
    let mut token = groups;
    token.extend(&document_token(&user));
    let status = if is_new { StatusCode::CREATED } else { StatusCode::OK };
    Ok(caller.answer((status, Json(link)), &token))
}

async fn get(State(app): State<App>, caller: Caller, PathParam(key): PathParam) -> UserResult {
    permissions::check(&caller, Action::Users)?;
    let user = find_user(&app, &key)?;
    Ok(caller.answer(Json(to_api(&app, &user)), &document_token(&user)))
}

async fn edit(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<EditUser>,
) -> UserResult {
    let committed = manage_users::edit(&app, &caller, &key, wanted).await?;
    respond(&app, &caller, &committed)
}

/// Returns the response to a change of a user, with the user's new state.
pub(super) fn respond(
    app: &App,
    caller: &Caller,
    committed: &Committed<model::User>,
) -> UserResult {
    let user = app.replica.get(committed.id).ok_or_else(Problem::internal)?;
    Ok(caller.answer(Json(to_api(app, &user)), &committed.token()))
}
