//! Finds groups, and decides who may change them.

use knot_core::{
    id::Id,
    model::{self, Provider},
    replica::Doc,
};

use super::roles;
use crate::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    app::App,
    problem::{Code, Problem},
};

/// Returns the group with this name, if the caller may change it: nobody can change a group whose
/// roles grant more than they may do.
pub(crate) fn find_to_change(
    app: &App,
    caller: &Caller,
    name: &str,
) -> Result<Doc<model::Group>, Problem> {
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
) -> Result<Doc<model::Group>, Problem> {
    let group = find_to_change(app, caller, name)?;
    let Some(provider) = provider_name(app, group.provider) else { return Ok(group) };
    let detail = format!(
        "the identity provider {provider} manages the members of {name}: change them there"
    );
    Err(Problem::new(Code::Forbidden, detail))
}

/// Returns the name of the identity provider that an account or a group belongs to, if it exists.
pub(crate) fn provider_name(app: &App, provider: Option<Id<Provider>>) -> Option<String> {
    Some(app.replica.get(provider?)?.name.clone())
}

/// Returns the group with this name, without checking permissions.
pub(crate) fn find(app: &App, name: &str) -> Result<Doc<model::Group>, Problem> {
    let mut groups = app.replica.list::<model::Group>();
    groups.retain(|group| group.name == name);
    groups.sort_by_key(Doc::id);
    groups.into_iter().next().ok_or_else(|| Problem::not_found("group", name))
}
