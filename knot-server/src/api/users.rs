//! Users: listing, creating and changing them.
//!
//! Nobody can change a user who may do more than they may, or give a permission that they lack.
//! Otherwise, every caller with the permission `users` could become an admin.

pub(crate) mod credentials;
pub(super) mod delete;
pub(super) mod reset;
pub(super) mod status;

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::Response,
};
use knot_api::{CreateUser, EditUser, PasswordLink, User, Users};
use knot_core::{
    id::Id,
    model::{self, Basis, Group, Role},
    replica::{CausalityToken, Committed, Doc},
};
use uuid::Uuid;

use self::reset::password_link;
use crate::{
    access::{
        Caller,
        lookup::find_user,
        permissions::{self, Action},
        rights,
    },
    accounts::{
        groups, roles,
        users::{self, check_other, find_to_change},
    },
    app::App,
    auth::roles::{Permission, role_names},
    http::{
        body::Body,
        causality::{WithToken, document_token, recent},
        extract::PathParam,
        idempotency::idempotency_key,
        list::ListQuery,
    },
    problem::{Code, Problem},
};

type UserResult = Result<WithToken<Json<User>>, Problem>;
type LinkResult = Result<WithToken<(StatusCode, Json<PasswordLink>)>, Problem>;

/// Lists all users. Requires the permission `users`.
#[utoipa::path(get, path = "/users", tag = "users", responses((status = 200, body = Users)))]
pub(super) async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    permissions::check(&caller, Action::Users)?;
    let users = all(&app);
    let mut token = recent::<model::User>(&app.replica, |_| true);
    token.extend(&recent::<Group>(&app.replica, |_| true));
    token.extend(&recent::<Role>(&app.replica, |_| true));
    query.answer(&caller, &Users { users }, &token)
}

/// Returns all users, sorted by name.
pub(super) fn all(app: &App) -> Vec<User> {
    let mut users = app.replica.list::<model::User>();
    users.sort_by(|a, b| (&a.name, a.id()).cmp(&(&b.name, b.id())));
    users.iter().map(|user| to_api(app, user)).collect()
}

/// Creates a user, who then chooses a password on the page of the returned link.
///
/// Requires the permission `users`, and all permissions that the user gets.
#[utoipa::path(
    post, path = "/users", tag = "users", request_body = CreateUser,
    responses(
        (status = 201, body = PasswordLink),
        (status = 200, body = PasswordLink, description = "The user already existed.")
    ),
    params(("idempotency-key" = Option<String>, Header,
        description = "Makes the request safe to retry, through any server. For example a UUID."))
)]
pub(super) async fn create(
    State(app): State<App>,
    caller: Caller,
    headers: HeaderMap,
    Body(wanted): Body<CreateUser>,
) -> LinkResult {
    permissions::check(&caller, Action::Users)?;
    // Every user has this permission. So an API token without it cannot create credentials, neither
    // for its owner nor with another user.
    let account = [Permission::Account].into_iter().collect();
    permissions::check_all(&caller, account, "create users")?;
    let by = caller.user.uuid();
    let key = idempotency_key(&headers)?;
    let key = key.map(|key| Id::from_natural_key(&[b"user", by.as_bytes(), key]));
    let _guard = app.names.lock().await;
    if let Some(id) = key
        && let Some(user) = created_before(&app, id)?
    {
        return answer_created(&app, &caller, StatusCode::OK, &user, CausalityToken::new());
    }
    users::check_new_name(&app, &wanted.name, None)?;
    let roles = wanted.roles.unwrap_or_else(|| vec![users::DEFAULT_ROLE.to_owned()]);
    let roles = roles::find_to_give(&app, &caller, &roles)?;
    let groups =
        wanted.groups.iter().map(|name| groups::find_to_change_members(&app, &caller, name));
    let groups = groups.collect::<Result<Vec<_>, _>>();
    let groups = groups.map_err(|problem| problem.of_field("groups"))?;
    let id = key.unwrap_or_else(|| Id::from_uuid(Uuid::now_v7()));
    // The user comes last: if the user exists, the request was carried out completely.
    let mut token = CausalityToken::new();
    for group in groups {
        let edit = app.replica.edit(group.id(), caller.author(), move |group| {
            group.insert(Group::members, &id);
            Ok(())
        });
        token.extend(&edit.await?.token());
    }
    let created = users::create(&app.replica, id, &wanted.name, roles, caller.author());
    created.await.map_err(|error| match error {
        users::Error::Edit(error) => error.into(),
        error => Problem::new(Code::InvalidValue, error.to_string()),
    })?;
    tracing::info!(user = %id, by = %caller.user, "user created");
    let user = app.replica.get(id).ok_or_else(Problem::internal)?;
    answer_created(&app, &caller, StatusCode::CREATED, &user, token)
}

/// Returns the user if an earlier request with the same idempotency key has created it.
fn created_before(app: &App, id: Id<model::User>) -> Result<Option<Doc<model::User>>, Problem> {
    match app.replica.tombstone(id) {
        None => Ok(app.replica.get(id)),
        Some(_) => Err(Problem::new(
            Code::NotFound,
            "the user created with this idempotency key was deleted: use a new key",
        )),
    }
}

/// Returns the response to the creation of a user. `token` covers the groups.
fn answer_created(
    app: &App,
    caller: &Caller,
    status: StatusCode,
    user: &Doc<model::User>,
    mut token: CausalityToken,
) -> LinkResult {
    // Once the user has chosen a password, repeating the request returns a link that no longer
    // works, instead of a new one.
    let link = password_link(app, caller, user, Basis::default())?;
    token.extend(&document_token(user));
    Ok(caller.answer((status, Json(link)), &token))
}

/// Returns a user. Requires the permission `users`.
#[utoipa::path(
    get, path = "/users/{user}", tag = "users", responses((status = 200, body = User)),
    params(("user" = String, Path, description = "The user's name or id."))
)]
pub(super) async fn get(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> UserResult {
    permissions::check(&caller, Action::Users)?;
    let user = find_user(&app, &key)?;
    Ok(caller.answer(Json(to_api(&app, &user)), &document_token(&user)))
}

/// Changes a user's name or roles. Fields that are left out stay as they are.
///
/// Requires the permission `users`, and all permissions that the user has or gets. Nobody can change
/// their own roles.
#[utoipa::path(
    patch, path = "/users/{user}", tag = "users", request_body = EditUser,
    responses((status = 200, body = User)),
    params(("user" = String, Path, description = "The user's name or id."))
)]
pub(super) async fn edit(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<EditUser>,
) -> UserResult {
    let _guard = app.names.lock().await;
    let user = find_to_change(&app, &caller, &key)?;
    if let Some(name) = &wanted.name {
        users::check_new_name(&app, name, Some(user.id()))?;
    }
    let roles = match &wanted.roles {
        Some(roles) => {
            check_other(&caller, &user, "change your own roles")?;
            Some(roles::find_to_give(&app, &caller, roles)?)
        }
        None => None,
    };
    let edit = app.replica.edit(user.id(), caller.author(), move |edit| {
        if let Some(name) = wanted.name {
            edit.set(model::User::name, name);
        }
        if let Some(roles) = roles {
            let before = edit.roles.clone();
            for role in before.difference(&roles) {
                edit.remove(model::User::roles, role);
            }
            for role in roles.difference(&before) {
                edit.insert(model::User::roles, role);
            }
        }
        Ok(())
    });
    let committed = edit.await?;
    tracing::info!(user = %user.id(), by = %caller.user, "user changed");
    respond(&app, &caller, &committed)
}

/// Returns the response to a change of a user, with the user's new state.
fn respond(app: &App, caller: &Caller, committed: &Committed<model::User>) -> UserResult {
    let user = app.replica.get(committed.id).ok_or_else(Problem::internal)?;
    Ok(caller.answer(Json(to_api(app, &user)), &committed.token()))
}

/// Returns a user in the API's form.
pub(crate) fn to_api(app: &App, user: &Doc<model::User>) -> User {
    let (permissions, groups) = rights(&app.replica, user);
    let mut groups: Vec<_> =
        groups.into_iter().filter_map(|group| app.replica.get(group)).collect();
    groups.sort_by(|a, b| a.name.cmp(&b.name));
    let time_zone = match user.time_zone.as_str() {
        "" => "UTC".to_owned(),
        zone => zone.to_owned(),
    };
    User {
        id: user.id().to_string(),
        name: user.name.clone(),
        roles: role_names(&app.replica, &user.roles),
        groups: groups.iter().map(|group| group.name.clone()).collect(),
        permissions: permissions.iter().map(|one| one.as_str().to_owned()).collect(),
        disabled: user.disabled.values().next().cloned(),
        time_zone,
        provider: groups::provider_name(app, user.provider),
    }
}
