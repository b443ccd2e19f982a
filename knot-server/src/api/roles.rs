//! Roles: named sets of permissions, which users and groups can have.

use axum::{Json, extract::State, http::StatusCode, response::Response};
use knot_api::{RequireSecondFactor, Role, Roles, SetRole};
use knot_core::{model, replica::Doc};

use crate::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    accounts::roles::{find, find_custom},
    app::App,
    auth::{
        self,
        roles::{
            BUILT_IN, Permission, Permissions, built_in_document, of_role, requires_second_factor,
        },
    },
    http::{
        body::Body,
        causality::{WithToken, document_token, recent, tombstone_token},
        extract::PathParam,
        list::ListQuery,
    },
    names,
    problem::{Code, Problem},
};

/// Lists all roles. Requires the permission `users`.
#[utoipa::path(get, path = "/roles", tag = "roles", responses((status = 200, body = Roles)))]
pub(super) async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    permissions::check(&caller, Action::Users)?;
    let roles = all(&app);
    query.answer(&caller, &Roles { roles }, &recent::<model::Role>(&app.replica, |_| true))
}

/// Returns the built-in roles, then the others by name.
pub(crate) fn all(app: &App) -> Vec<Role> {
    let mut custom = app.replica.list::<model::Role>();
    custom.retain(|role| built_in_document(&role.name).is_none());
    custom.sort_by(|a, b| (&a.name, a.id()).cmp(&(&b.name, b.id())));
    let built_in = BUILT_IN.iter().map(|role| Role {
        name: role.name.to_owned(),
        description: role.description.to_owned(),
        permissions: role.permissions.iter().map(|one| one.as_str().to_owned()).collect(),
        built_in: true,
        second_factor: requires_second_factor(&app.replica, role.name),
    });
    built_in.chain(custom.iter().map(show)).collect()
}

/// Creates a role, or changes what it grants. Requires the permission `users`, and every permission
/// that the role grants or granted.
///
/// Users and groups that have the role gain or lose permissions at once.
#[utoipa::path(
    put, path = "/roles/{role}", tag = "roles", request_body = SetRole,
    responses((status = 200, body = Role)),
    params(("role" = String, Path, description = "The role's name."))
)]
pub(super) async fn set(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
    Body(wanted): Body<SetRole>,
) -> Result<WithToken<Json<Role>>, Problem> {
    permissions::check(&caller, Action::Users)?;
    check_custom(&name)?;
    names::check(&name).map_err(|problem| problem.of_field("name"))?;
    let granted = parse(&wanted.permissions)?;
    let _guard = app.names.lock().await;
    let id = names::natural_id(&app.replica, |incarnation| model::Role::id_of(&name, incarnation));
    let involved = granted.and(of_role(&app.replica, &id.to_string()));
    permissions::check_all(&caller, involved, "change this role")?;
    let committed = app
        .replica
        .put::<model::Role, _>(id, caller.author(), move |edit| {
            edit.set(model::Role::name, name);
            edit.set(model::Role::description, wanted.description);
            let before = edit.permissions.clone();
            let after = granted.iter().map(|one| one.as_str().to_owned()).collect();
            for permission in before.difference(&after) {
                edit.remove(model::Role::permissions, permission);
            }
            for permission in after.difference(&before) {
                edit.insert(model::Role::permissions, permission);
            }
            Ok(())
        })
        .await?;
    tracing::info!(role = %committed.id, user = %caller.user, "role set");
    let role = app.replica.get(committed.id).ok_or_else(Problem::internal)?;
    Ok(caller.answer(Json(show(&role)), &document_token(&role)))
}

/// Makes a role, which can be built in, count only for users who have signed in with a second factor.
/// Or lifts that requirement.
///
/// API tokens and SSH keys count if the user created them in such a session. Requires the permission
/// `users`, and every permission that the role grants.
#[utoipa::path(
    put, path = "/roles/{role}/second-factor", tag = "roles", request_body = RequireSecondFactor,
    responses((status = 200, body = Role)),
    params(("role" = String, Path, description = "The role's name."))
)]
pub(super) async fn require_second_factor(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
    Body(RequireSecondFactor { required }): Body<RequireSecondFactor>,
) -> Result<WithToken<Json<Role>>, Problem> {
    permissions::check(&caller, Action::Users)?;
    let granted = of_role(&app.replica, &find(&app, &name)?);
    permissions::check_all(&caller, granted, "change this role")?;
    let user = app.replica.get(caller.user);
    if required && !user.is_some_and(|user| caller.credential.has_second_factor(&user)) {
        let detail = "you could lose your own permissions: first set up a second factor on your \
                      account page, and sign in with it";
        return Err(Problem::new(Code::Forbidden, detail));
    }
    let id = match built_in_document(&name) {
        Some(id) => id,
        None => find_custom(&app, &name)?.id(),
    };
    let named = name.clone();
    let edit = app.replica.put::<model::Role, _>(id, caller.author(), move |edit| {
        edit.set(model::Role::name, named);
        if !required {
            let marks = edit.second_factor.clone();
            marks.iter().for_each(|mark| edit.remove(model::Role::second_factor, mark));
        } else if edit.second_factor.is_empty() {
            edit.insert(model::Role::second_factor, &auth::mark());
        }
        Ok(())
    });
    let committed = edit.await?;
    tracing::info!(role = %committed.id, user = %caller.user, required, "second factor of a role set");
    let role = all(&app).into_iter().find(|role| role.name == name);
    Ok(caller.answer(Json(role.ok_or_else(Problem::internal)?), &committed.token()))
}

/// Deletes a role. Its users and groups lose what it grants. Requires the permission `users`, and
/// every permission that the role grants.
#[utoipa::path(
    delete, path = "/roles/{role}", tag = "roles", responses((status = 204)),
    params(("role" = String, Path, description = "The role's name."))
)]
pub(super) async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    permissions::check(&caller, Action::Users)?;
    check_custom(&name)?;
    let role = find_custom(&app, &name)?;
    let granted = of_role(&app.replica, &role.id().to_string());
    permissions::check_all(&caller, granted, "delete this role")?;
    app.replica.delete(role.id(), caller.author()).await?;
    tracing::info!(role = %role.id(), user = %caller.user, "role deleted");
    Ok(caller.answer(StatusCode::NO_CONTENT, &tombstone_token(role.id().into())))
}

/// Returns an error if a role is built in, so that nobody can change it.
fn check_custom(name: &str) -> Result<(), Problem> {
    if BUILT_IN.iter().all(|role| role.name != name) {
        return Ok(());
    }
    let detail =
        format!("{name} is built in, and cannot be changed: create a role of another name");
    Err(Problem::new(Code::NameTaken, detail).of_field("name"))
}

fn parse(names: &[String]) -> Result<Permissions, Problem> {
    let parse = |name: &String| {
        Permission::from_name(name).ok_or_else(|| {
            let all: Vec<_> = Permission::ALL.iter().map(|one| one.as_str()).collect();
            let name: String = name.chars().take(80).collect();
            let detail = format!("unknown permission `{name}`: expected one of {}", all.join(", "));
            Problem::new(Code::InvalidValue, detail).of_field("permissions")
        })
    };
    names.iter().map(parse).collect()
}

fn show(role: &Doc<model::Role>) -> Role {
    Role {
        name: role.name.clone(),
        description: role.description.clone(),
        permissions: role.permissions.iter().cloned().collect(),
        built_in: false,
        second_factor: !role.second_factor.is_empty(),
    }
}
