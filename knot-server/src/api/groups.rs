//! Groups of users. Templates can be restricted to groups, and groups can have roles.

use std::collections::BTreeSet;

use axum::{Json, extract::State, http::StatusCode, response::Response};
use knot_api::{CreateGroup, Group, GroupSource, Groups};
use knot_core::{
    id::Id,
    model::{self, Provider, Template, User},
    replica::Doc,
    schema::Edit,
};

use crate::{
    access::{
        Caller,
        lookup::find_user,
        permissions::{self, Action},
    },
    accounts::{
        groups::{find, find_to_change, find_to_change_members, provider_name},
        provider_accounts, providers, roles,
    },
    app::App,
    auth::roles::{Permission, role_names},
    http::{
        body::Body,
        causality::{WithToken, document_token, recent, tombstone_token},
        extract::PathParam,
        list::ListQuery,
    },
    names,
    problem::{Code, Problem},
};

type GroupResult = Result<WithToken<Json<Group>>, Problem>;

/// Lists the groups that the caller may see.
#[utoipa::path(get, path = "/groups", tag = "groups", responses((status = 200, body = Groups)))]
pub(super) async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let groups = all(&app, &caller);
    let mut token = recent::<model::Group>(&app.replica, |_| true);
    token.extend(&recent::<User>(&app.replica, |_| true));
    query.answer(&caller, &Groups { groups }, &token)
}

/// Returns the groups that a caller may see, sorted by name.
pub(crate) fn all(app: &App, caller: &Caller) -> Vec<Group> {
    let users = app.replica.list::<User>();
    let mut groups = app.replica.list::<model::Group>();
    groups.retain(|group| caller.may(Permission::Users) || caller.groups.contains(&group.id()));
    groups.sort_by(|a, b| (&a.name, a.id()).cmp(&(&b.name, b.id())));
    groups.dedup_by(|a, b| a.name == b.name);
    groups.iter().map(|group| show(app, group, &users)).collect()
}

/// Creates a group. Requires the permission `users`, and all permissions of the group's roles.
#[utoipa::path(
    post, path = "/groups", tag = "groups", request_body = CreateGroup,
    responses((status = 201, body = Group))
)]
pub(super) async fn create(
    State(app): State<App>,
    caller: Caller,
    Body(wanted): Body<CreateGroup>,
) -> Result<WithToken<(StatusCode, Json<Group>)>, Problem> {
    permissions::check(&caller, Action::Users)?;
    names::check(&wanted.name).map_err(|problem| problem.of_field("name"))?;
    let roles = roles::find_to_give(&app, &caller, &wanted.roles)?;
    let _guard = app.names.lock().await;
    if find(&app, &wanted.name).is_ok() {
        return Err(Problem::new(
            Code::NameTaken,
            format!("the group {} already exists: choose another name", wanted.name),
        )
        .of_field("name"));
    }
    let source = wanted.source.map(|source| check_source(&app, source)).transpose()?;
    let id = match &source {
        Some((provider, key)) => provider_accounts::new_id(&app.replica, *provider, key),
        None => names::natural_id(&app.replica, |incarnation| {
            model::Group::id_of(&wanted.name, incarnation)
        }),
    };
    let committed = app
        .replica
        .put::<model::Group, _>(id, caller.author(), move |edit| {
            edit.set(model::Group::name, wanted.name);
            edit.set(model::Group::description, wanted.description);
            if let Some((provider, external_id)) = source {
                edit.set(model::Group::provider, Some(provider));
                edit.set(model::Group::external_name, external_id.clone());
                edit.set(model::Group::external_id, external_id);
            }
            for role in &roles {
                edit.insert(model::Group::roles, role);
            }
            Ok(())
        })
        .await?;
    tracing::info!(group = %committed.id, user = %caller.user, "group created");
    let group = app.replica.get(committed.id).ok_or_else(Problem::internal)?;
    let shown = show(&app, &group, &app.replica.list::<User>());
    Ok(caller.answer((StatusCode::CREATED, Json(shown)), &document_token(&group)))
}

/// Deletes a group, if no template is restricted to it. Requires the permission `users`, and all
/// permissions of the group's roles.
#[utoipa::path(
    delete, path = "/groups/{group}", tag = "groups", responses((status = 204)),
    params(("group" = String, Path, description = "The group's name."))
)]
pub(super) async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    let _guard = app.names.lock().await;
    let group = find_to_change(&app, &caller, &name)?;
    let templates = app.replica.list::<Template>();
    if let Some(template) = templates.iter().find(|template| template.groups.contains(&group.id()))
    {
        return Err(Problem::new(
            Code::GroupInUse,
            format!(
                "the template {} is restricted to this group: change the template first",
                template.name
            ),
        ));
    }
    app.replica.delete(group.id(), caller.author()).await?;
    tracing::info!(group = %group.id(), user = %caller.user, "group deleted");
    Ok(caller.answer(StatusCode::NO_CONTENT, &tombstone_token(group.id().into())))
}

/// Adds a user to a group. Requires the permission `users`, and all permissions of the group's roles.
#[utoipa::path(
    put, path = "/groups/{group}/members/{user}", tag = "groups",
    responses((status = 200, body = Group)),
    params(
        ("group" = String, Path, description = "The group's name."),
        ("user" = String, Path, description = "The user's name or id."),
    )
)]
pub(super) async fn add(
    State(app): State<App>,
    caller: Caller,
    PathParam((group, user)): PathParam<(String, String)>,
) -> GroupResult {
    let group = find_to_change_members(&app, &caller, &group)?;
    let user = find_user(&app, &user)?.id();
    change(&app, &caller, &group, move |edit| edit.insert(model::Group::members, &user)).await
}

/// Removes a user from a group. Requires the permission `users`, and all permissions of the group's
/// roles.
#[utoipa::path(
    delete, path = "/groups/{group}/members/{user}", tag = "groups",
    responses((status = 200, body = Group)),
    params(
        ("group" = String, Path, description = "The group's name."),
        ("user" = String, Path, description = "The user's name or id."),
    )
)]
pub(super) async fn remove(
    State(app): State<App>,
    caller: Caller,
    PathParam((group, user)): PathParam<(String, String)>,
) -> GroupResult {
    let group = find_to_change_members(&app, &caller, &group)?;
    let user = find_user(&app, &user)?.id();
    change(&app, &caller, &group, move |edit| edit.remove(model::Group::members, &user)).await
}

/// Gives a role to all members of a group. Requires the permission `users`, and all permissions of
/// this role and the group's others.
#[utoipa::path(
    put, path = "/groups/{group}/roles/{role}", tag = "groups",
    responses((status = 200, body = Group)),
    params(
        ("group" = String, Path, description = "The group's name."),
        ("role" = String, Path, description = "The role's name."),
    )
)]
pub(super) async fn grant(
    State(app): State<App>,
    caller: Caller,
    PathParam((group, role)): PathParam<(String, String)>,
) -> GroupResult {
    let group = find_to_change(&app, &caller, &group)?;
    let roles = roles::find_to_give(&app, &caller, &[role])?;
    let grant = move |edit: &mut Edit<'_, model::Group>| {
        roles.iter().for_each(|role| edit.insert(model::Group::roles, role));
    };
    change(&app, &caller, &group, grant).await
}

/// Takes a role from a group. Requires the permission `users`, and all permissions of the group's
/// roles.
#[utoipa::path(
    delete, path = "/groups/{group}/roles/{role}", tag = "groups",
    responses((status = 200, body = Group)),
    params(
        ("group" = String, Path, description = "The group's name."),
        ("role" = String, Path, description = "The role's name."),
    )
)]
pub(super) async fn revoke(
    State(app): State<App>,
    caller: Caller,
    PathParam((group, role)): PathParam<(String, String)>,
) -> GroupResult {
    let group = find_to_change(&app, &caller, &group)?;
    let role = roles::find(&app, &role)?;
    change(&app, &caller, &group, move |edit| edit.remove(model::Group::roles, &role)).await
}

/// Edits a group, and returns its new state.
async fn change(
    app: &App,
    caller: &Caller,
    group: &Doc<model::Group>,
    apply: impl FnOnce(&mut Edit<'_, model::Group>) + Send + 'static,
) -> GroupResult {
    let edit = app.replica.edit(group.id(), caller.author(), move |edit| {
        apply(edit);
        Ok(())
    });
    let committed = edit.await?;
    tracing::info!(group = %committed.id, user = %caller.user, "group changed");
    let group = app.replica.get(committed.id).ok_or_else(Problem::internal)?;
    Ok(caller.answer(Json(show(app, &group, &app.replica.list::<User>())), &committed.token()))
}

/// Returns the provider and the id there, if no group has this source yet.
fn check_source(app: &App, source: GroupSource) -> Result<(Id<Provider>, String), Problem> {
    let GroupSource { provider, external_id } = source;
    let provider = providers::find(app, &provider);
    let provider = provider.map_err(|problem| problem.of_field("source/provider"))?.id();
    let invalid = |code, detail: &str| Problem::new(code, detail).of_field("source/external_id");
    if external_id.is_empty() || external_id.len() > provider_accounts::MAX_TEXT_LEN {
        let detail = "invalid id: enter the one that the provider has for the group";
        return Err(invalid(Code::InvalidValue, detail));
    }
    match provider_accounts::find::<model::Group>(&app.replica, provider, &external_id) {
        Some(group) => {
            Err(invalid(Code::NameTaken, &format!("the group {} has this id", group.name)))
        }
        None => Ok((provider, external_id)),
    }
}

fn show(app: &App, group: &Doc<model::Group>, users: &[Doc<User>]) -> Group {
    let members = users.iter().filter(|user| group.members.contains(&user.id()));
    let members: BTreeSet<_> = members.map(|user| user.name.clone()).collect();
    Group {
        name: group.name.clone(),
        description: group.description.clone(),
        members: members.into_iter().collect(),
        roles: role_names(&app.replica, &group.roles),
        provider: provider_name(app, group.provider),
    }
}
