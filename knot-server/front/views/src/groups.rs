//! Groups of users, with their members and roles.

use std::collections::BTreeSet;

use knot_api::Group;
use knot_core::{model, replica::Doc};
use knot_server_rules::accounts::groups::provider_name;
use knot_server_state::{
    access::Caller,
    app::App,
    auth::roles::{Permission, role_names},
};

/// Returns the groups that a caller may see, sorted by name.
pub fn all(app: &App, caller: &Caller) -> Vec<Group> {
    visible(app, caller).iter().map(|group| show(app, group)).collect()
}

/// Like [`all`], but returns the documents.
pub fn visible(app: &App, caller: &Caller) -> Vec<Doc<model::Group>> {
    let mut groups = app.replica.list::<model::Group>();
    groups.retain(|group| caller.may(Permission::Users) || caller.groups.contains(&group.id()));
    groups.sort_by(|a, b| (&a.name, a.id()).cmp(&(&b.name, b.id())));
    groups.dedup_by(|a, b| a.name == b.name);
    groups
}

/// Returns a group in the API's form.
pub fn show(app: &App, group: &Doc<model::Group>) -> Group {
    let members = group.members.iter().filter_map(|user| app.replica.get(*user));
    let members: BTreeSet<_> = members.map(|user| user.name.clone()).collect();
    Group {
        name: group.name.clone(),
        description: group.description.clone(),
        members: members.into_iter().collect(),
        roles: role_names(&app.replica, &group.roles),
        provider: provider_name(app, group.provider),
    }
}
