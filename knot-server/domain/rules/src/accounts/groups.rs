//! The rules for groups: who may create, change and delete them.

use knot_api::{CreateGroup, GroupSource};
use knot_core::{
    id::Id,
    model::{Group, Provider, Template},
    replica::{Committed, Doc, Query},
    schema::Edit,
};
use knot_server_state::{
    access::{
        Caller,
        lookup::find_user,
        permissions::{self, Action},
    },
    app::App,
    names,
    problem::{Code, Problem},
};

use super::{
    own_rights::{self, Loss},
    provider_accounts, providers, roles,
};

/// Returns the group with this name, if the caller may change it: nobody can change a group whose
/// roles grant more than they may do.
pub(crate) fn find_to_change(
    app: &App,
    caller: &Caller,
    name: &str,
) -> Result<Doc<Group>, Problem> {
    permissions::check(caller, Action::Users)?;
    let group = find(app, name)?;
    let granted = roles::granted_by(&app.replica, &group.roles);
    permissions::check_all(caller, granted, "change this group")?;
    Ok(group)
}

/// Returns the group with this name, if the caller may change its members.
pub(crate) fn find_to_change_members(
    app: &App,
    caller: &Caller,
    name: &str,
) -> Result<Doc<Group>, Problem> {
    let group = find_to_change(app, caller, name)?;
    match provider_name(app, group.provider) {
        Some(provider) => Err(managed_by(&provider, name)),
        None => Ok(group),
    }
}

/// Like [`find_to_change_members`], for a new user. If the group is missing, says how to create it.
pub(super) fn find_to_join(app: &App, caller: &Caller, name: &str) -> Result<Doc<Group>, Problem> {
    find_to_change_members(app, caller, name).map_err(|problem| match problem.code {
        Code::NotFound => {
            let name: String = name.chars().take(80).collect();
            let detail =
                format!("there is no group `{name}`: create it with `knot group create {name}`");
            Problem { detail, ..problem }
        }
        _ => problem,
    })
}

fn managed_by(provider: &str, group: &str) -> Problem {
    let detail = format!(
        "the identity provider {provider} manages the members of {group}: change them there"
    );
    Problem::new(Code::Forbidden, detail)
}

/// Returns the name of the identity provider that an account or a group belongs to, if it exists.
pub fn provider_name(app: &App, provider: Option<Id<Provider>>) -> Option<String> {
    Some(app.replica.get(provider?)?.name.clone())
}

/// Returns the group with this name, without checking permissions.
pub fn find(app: &App, name: &str) -> Result<Doc<Group>, Problem> {
    named(app, name).first().ok_or_else(|| Problem::not_found("group", name))
}

/// Returns the groups with a name in any letter case, oldest first. There are several only after a partition.
pub fn named(app: &App, name: &str) -> Query<Group, String> {
    app.replica
        .shared_index(|group: &Doc<Group>| [group.name.to_ascii_lowercase()])
        .key(name.to_ascii_lowercase())
}

/// Creates a group.
pub async fn create(
    app: &App,
    caller: &Caller,
    wanted: CreateGroup,
) -> Result<Doc<Group>, Problem> {
    permissions::check(caller, Action::Users)?;
    names::check(&wanted.name).map_err(|problem| problem.of_field("name"))?;
    let roles = roles::find_to_give(app, caller, &wanted.roles)?;
    let _guard = app.names.lock().await;
    if find(app, &wanted.name).is_ok() {
        return Err(Problem::new(
            Code::NameTaken,
            format!("the group {} already exists: choose another name", wanted.name),
        )
        .of_field("name"));
    }
    let source = wanted.source.map(|source| check_source(app, source)).transpose()?;
    let id = match &source {
        Some((provider, key)) => provider_accounts::new_id(&app.replica, *provider, key),
        None => {
            names::natural_id(&app.replica, |incarnation| Group::id_of(&wanted.name, incarnation))
        }
    };
    let committed = app
        .replica
        .put::<Group, _>(id, caller.author(), move |edit| {
            edit.set(Group::name, wanted.name);
            edit.set(Group::description, wanted.description);
            if let Some((provider, external_id)) = source {
                edit.set(Group::provider, Some(provider));
                edit.set(Group::external_name, external_id.clone());
                edit.set(Group::external_id, external_id);
            }
            for role in &roles {
                edit.insert(Group::roles, role);
            }
            Ok(())
        })
        .await?;
    tracing::info!(group = %committed.id, user = %caller.user, "group created");
    app.replica.get(committed.id).ok_or_else(Problem::internal)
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
    match provider_accounts::find::<Group>(&app.replica, provider, &external_id) {
        Some(group) => {
            Err(invalid(Code::NameTaken, &format!("the group {} has this id", group.name)))
        }
        None => Ok((provider, external_id)),
    }
}

/// Deletes a group, if no template is restricted to it.
pub async fn delete(app: &App, caller: &Caller, name: &str) -> Result<Id<Group>, Problem> {
    let _guard = app.names.lock().await;
    let group = find_to_change(app, caller, name)?;
    own_rights::check(app, caller, Loss::Groups(&[group.id()]))?;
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
    Ok(group.id())
}

/// Adds a user to a group.
pub async fn add(
    app: &App,
    caller: &Caller,
    group: &str,
    user: &str,
) -> Result<Committed<Group>, Problem> {
    let group = find_to_change_members(app, caller, group)?;
    let user = find_user(app, user)?.id();
    change(app, caller, &group, move |edit| edit.insert(Group::members, &user)).await
}

/// Removes a user from a group.
pub async fn remove(
    app: &App,
    caller: &Caller,
    group: &str,
    user: &str,
) -> Result<Committed<Group>, Problem> {
    let group = find_to_change(app, caller, group)?;
    // Without a groups claim and without SCIM, the provider cannot remove anybody.
    if let Some(provider) = group.provider.and_then(|id| app.replica.get(id))
        && !(provider.groups_claim.is_empty() && provider.scim_tokens.is_empty())
    {
        return Err(managed_by(&provider.name, &group.name));
    }
    let user = find_user(app, user)?.id();
    if user == caller.user {
        own_rights::check(app, caller, Loss::Groups(&[group.id()]))?;
    }
    change(app, caller, &group, move |edit| edit.remove(Group::members, &user)).await
}

/// Gives a role to a group.
pub async fn grant(
    app: &App,
    caller: &Caller,
    group: &str,
    role: &str,
) -> Result<Committed<Group>, Problem> {
    let group = find_to_change(app, caller, group)?;
    let roles = roles::find_to_give(app, caller, &[role.to_owned()])?;
    let grant = move |edit: &mut Edit<'_, Group>| {
        roles.iter().for_each(|role| edit.insert(Group::roles, role));
    };
    change(app, caller, &group, grant).await
}

/// Takes a role from a group.
pub async fn revoke(
    app: &App,
    caller: &Caller,
    group: &str,
    role: &str,
) -> Result<Committed<Group>, Problem> {
    let group = find_to_change(app, caller, group)?;
    let role = roles::find(app, role)?;
    own_rights::check(app, caller, Loss::RoleOfGroup(group.id(), &role))?;
    change(app, caller, &group, move |edit| edit.remove(Group::roles, &role)).await
}

async fn change(
    app: &App,
    caller: &Caller,
    group: &Doc<Group>,
    apply: impl FnOnce(&mut Edit<'_, Group>) + Send + 'static,
) -> Result<Committed<Group>, Problem> {
    let edit = app.edit(group.id(), caller.author(), move |edit| {
        apply(edit);
        Ok(())
    });
    let committed = edit.await?;
    tracing::info!(group = %committed.id, user = %caller.user, "group changed");
    Ok(committed)
}
