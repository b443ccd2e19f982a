//! Finds roles, and decides who may give them.

use std::collections::BTreeSet;

use knot_core::{
    model,
    replica::{Doc, Replica},
};

use crate::{
    access::{Caller, permissions},
    app::App,
    auth::roles::{BUILT_IN, Permissions, of_role},
    problem::Problem,
};

/// Returns a role in the form in which users and groups store it: a built-in one as its name, any
/// other as its id.
pub(crate) fn find(app: &App, name: &str) -> Result<String, Problem> {
    match BUILT_IN.iter().any(|role| role.name == name) {
        true => Ok(name.to_owned()),
        false => Ok(find_custom(app, name)?.id().to_string()),
    }
}

/// Returns roles in the form in which users and groups store them, if the caller may give them.
pub(crate) fn find_to_give(
    app: &App,
    caller: &Caller,
    names: &[String],
) -> Result<BTreeSet<String>, Problem> {
    let found = names.iter().map(|name| find(app, name)).collect::<Result<BTreeSet<_>, _>>();
    let roles = found.map_err(|problem| problem.of_field("roles"))?;
    permissions::check_all(caller, granted_by(&app.replica, &roles), "give these roles")?;
    Ok(roles)
}

/// Returns what roles grant together.
pub(crate) fn granted_by(replica: &Replica, roles: &BTreeSet<String>) -> Permissions {
    let granted = roles.iter().map(|role| of_role(replica, role));
    granted.fold(Permissions::default(), Permissions::and)
}

pub(crate) fn find_custom(app: &App, name: &str) -> Result<Doc<model::Role>, Problem> {
    let mut roles = app.replica.list::<model::Role>();
    roles.retain(|role| role.name == name);
    roles.pop().ok_or_else(|| Problem::not_found("role", name))
}
