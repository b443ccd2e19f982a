//! Roles and their permissions.

use knot_api::Role;
use knot_core::{model, replica::Doc};
use knot_server_state::{
    app::App,
    auth::roles::{BUILT_IN, built_in_document, requires_second_factor},
};

/// Returns the built-in roles, then the others by name.
pub fn all(app: &App) -> Vec<Role> {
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

/// Returns a role in the API's form.
pub fn show(role: &Doc<model::Role>) -> Role {
    Role {
        name: role.name.clone(),
        description: role.description.clone(),
        permissions: role.permissions.iter().cloned().collect(),
        built_in: false,
        second_factor: !role.second_factor.is_empty(),
    }
}
