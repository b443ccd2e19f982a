//! The page of roles, for admins.

use std::collections::BTreeMap;

use askama::Template;
use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_core::{model::User, replica::Doc};
use knot_server_http::html::html;
use knot_server_rules::accounts::roles;
use knot_server_state::{
    access::permissions::{self, Action},
    app::App,
    auth::roles::role_names,
};
use knot_server_views::roles as api_roles;

use super::{
    Chrome,
    users::{UserCounts, counts, granted, recent_changes},
    visitor::Visitor,
};

pub(super) async fn roles(State(app): State<App>, visitor: Visitor) -> Response {
    if let Err(problem) = permissions::check(&visitor.caller, Action::Users) {
        return visitor.show_problem(problem);
    }
    let Visitor { caller, chrome } = visitor;
    let by_role = app.replica.shared_index(|user: &Doc<User>| user.roles.clone());
    let mut members = BTreeMap::<_, usize>::new();
    for role in roles::all(&app) {
        for name in role_names(&app.replica, &[role.clone()].into()) {
            *members.entry(name).or_default() += by_role.key(role.clone()).count();
        }
    }
    let rows = api_roles::all(&app).into_iter().map(|role| {
        let has_all = caller.permissions.includes(granted(&role.permissions));
        RoleRow {
            members: members.get(&role.name).copied().unwrap_or_default(),
            may_change: !role.built_in && has_all,
            name: role.name,
            description: role.description,
            permissions: role.permissions,
            built_in: role.built_in,
            second_factor: role.second_factor,
            may_protect: has_all,
        }
    });
    let grantable = caller.permissions.iter().map(|permission| permission.as_str().to_owned());
    let page = html(&RolesPage {
        chrome,
        counts: counts(&app),
        roles: rows.collect(),
        grantable: grantable.collect(),
    });
    caller.answer(page, &recent_changes(&app.replica)).into_response()
}

/// `/roles`: what each role may do.
#[derive(Template)]
#[template(path = "roles.html")]
pub struct RolesPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The built-in roles, then the others by name.
    pub roles: Vec<RoleRow>,
    /// The numbers in the tabs.
    pub counts: UserCounts,
    /// The permissions that the visitor can put into a role.
    pub grantable: Vec<String>,
}

impl RolesPage {
    /// Returns an empty role, for the form that creates one.
    fn blank(&self) -> RoleRow {
        RoleRow::default()
    }
}

/// A role in the list.
#[derive(Clone, Debug, Default)]
pub struct RoleRow {
    /// The role's name.
    pub name: String,
    /// The purpose of the role; may be empty.
    pub description: String,
    /// Names of the permissions that it grants.
    pub permissions: Vec<String>,
    /// Whether it exists in every cluster and cannot be changed.
    pub built_in: bool,
    /// Number of users who have it themselves.
    pub members: usize,
    /// Whether the visitor may change it.
    pub may_change: bool,
    /// Whether it counts only for users who have signed in with a second factor.
    pub second_factor: bool,
    /// Whether the visitor may change that.
    pub may_protect: bool,
}

impl RoleRow {
    /// Whether the role grants all of these permissions, whose names are separated by spaces.
    pub(super) fn grants(&self, permissions: &str) -> bool {
        let mut wanted = permissions.split(' ');
        wanted.all(|wanted| self.permissions.iter().any(|permission| permission == wanted))
    }
}
