//! Keeps callers from taking permissions from themselves through a group or a role. So the last admin
//! cannot lock everybody out by mistake.

use knot_core::{id::Id, model::Group};
use knot_server_state::{
    access::{Caller, rights},
    app::App,
    auth::roles::{Permission, Permissions, of_role},
    problem::{Code, Problem},
};

/// The rights that a change takes away. Roles are in the form in which users and groups store them.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Loss<'a> {
    /// The caller is no longer in these groups.
    Groups(&'a [Id<Group>]),
    /// A group no longer has a role.
    RoleOfGroup(Id<Group>, &'a str),
    /// A role grants only these permissions.
    Role(&'a str, Permissions),
}

/// Returns an error if the caller would have fewer permissions after a change.
pub(crate) fn check(app: &App, caller: &Caller, loss: Loss<'_>) -> Result<(), Problem> {
    let replica = &app.replica;
    let user = replica.get(caller.user).ok_or_else(Problem::internal)?;
    let granted = |through: Option<Id<Group>>, role: &String| match loss {
        Loss::Groups(left) if through.is_some_and(|group| left.contains(&group)) => None,
        Loss::RoleOfGroup(group, taken) if through == Some(group) && role == taken => None,
        Loss::Role(changed, rest) if role == changed => Some(rest),
        _ => Some(of_role(replica, role)),
    };
    let (before, groups) = rights(replica, &user);
    let groups: Vec<_> = groups.into_iter().filter_map(|group| replica.get(group)).collect();
    let of_groups =
        groups.iter().flat_map(|group| group.roles.iter().map(|role| (Some(group.id()), role)));
    let held = user.roles.iter().map(|role| (None, role)).chain(of_groups);
    let after = held.filter_map(|(through, role)| granted(through, role));
    let after = after.fold(Permissions::from_iter([Permission::Account]), Permissions::and);
    let Some(lost) = before.without(after).iter().next() else { return Ok(()) };
    let detail = format!(
        "you cannot take the permission `{}` from yourself: ask another admin",
        lost.as_str()
    );
    Err(Problem::new(Code::Forbidden, detail))
}
