//! The pages of users and their groups and roles, for admins.

use askama::Template;
use knot_api::{Credentials, Limits, ResourceUsage};

use super::{Chrome, status::Status};

/// `/users`: all users, and a form that invites one.
#[derive(Template)]
#[template(path = "users.html")]
pub struct UsersPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The users, sorted by name.
    pub users: Vec<UserRow>,
    /// The roles that the visitor can give; those for new users are chosen.
    pub roles: Vec<RoleChoice>,
    /// The names of the groups that the visitor can add users to.
    pub groups: Vec<String>,
}

/// A user in the list.
#[derive(Clone, Debug, Default)]
pub struct UserRow {
    /// The user's id.
    pub id: String,
    /// The user's name.
    pub name: String,
    /// Names of the user's own roles.
    pub roles: Vec<String>,
    /// Names of the user's groups.
    pub groups: Vec<String>,
    /// What the user's spaces use of each resource, and how much they may.
    pub usage: Vec<ResourceUsage>,
    /// Why the user is disabled; `None` if the user may sign in.
    pub disabled: Option<String>,
    /// Whether the user has chosen a password.
    pub has_password: bool,
    /// The name of the identity provider that manages the account.
    pub provider: Option<String>,
    /// The full name and the email address, as far as the identity provider has sent them.
    pub contact: String,
}

impl UserRow {
    pub(super) fn is_disabled(&self) -> bool {
        self.disabled.is_some()
    }

    /// Returns what is unusual about the account.
    pub(super) fn status(&self) -> Option<Status> {
        match (&self.disabled, self.has_password || self.provider.is_some()) {
            (Some(_), _) => Some(Status::DISABLED),
            (None, false) => Some(Status::INVITED),
            (None, true) => (!self.excess().is_empty()).then_some(Status::OVER_LIMIT),
        }
    }

    /// Returns the reason for the status.
    pub(super) fn reason(&self) -> String {
        self.disabled.clone().unwrap_or_else(|| self.excess())
    }

    /// Returns which limits the user's spaces exceed.
    fn excess(&self) -> String {
        let exceeded = self.usage.iter().filter(|usage| usage.is_exceeded());
        let texts = exceeded.map(|usage| format!("{}: {}", usage.label(), usage.text()));
        texts.collect::<Vec<_>>().join(", ")
    }

    /// Returns the number of spaces that the user owns, and the limit.
    pub(super) fn spaces(&self) -> String {
        let spaces = self.usage.iter().find(|usage| usage.resource == "spaces");
        spaces.map(ResourceUsage::text).unwrap_or_default()
    }

    pub(super) fn has_spaces(&self) -> bool {
        self.usage.iter().any(|usage| usage.resource == "spaces" && usage.used != Some(0))
    }
}

/// A role in a form.
#[derive(Clone, Debug)]
pub struct RoleChoice {
    /// The role's name.
    pub name: String,
    /// The purpose of the role.
    pub description: String,
    /// Whether it is chosen.
    pub chosen: bool,
}

/// `/users/{id}`: an account, with everything that an admin can change.
#[derive(Template)]
#[template(path = "user.html")]
pub struct UserPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The user.
    pub user: UserRow,
    /// Whether it is the visitor's own account. Nobody can change their own roles or access.
    pub is_self: bool,
    /// Whether the visitor may change the account: only if the visitor has all permissions of the
    /// user.
    pub may_change: bool,
    /// The roles that the visitor can give, and those that the user has.
    pub roles: Vec<RoleChoice>,
    /// Names of the groups that the visitor can add the user to.
    pub other_groups: Vec<String>,
    /// The user's own limits.
    pub limits: Limits,
    /// Everything that the user can sign in with, except the password.
    pub credentials: Credentials,
    /// The path of the account in the API, without the leading `/api/v1/`.
    pub account: String,
}

/// `/groups`.
#[derive(Template)]
#[template(path = "groups.html")]
pub struct GroupsPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The groups, sorted by name.
    pub groups: Vec<GroupRow>,
    /// Names of the roles that the visitor can give.
    pub roles: Vec<String>,
}

/// A group in the list.
#[derive(Clone, Debug)]
pub struct GroupRow {
    /// The group's name.
    pub name: String,
    /// The group's description; may be empty.
    pub description: String,
    /// Names of the members.
    pub members: Vec<String>,
    /// Names of the roles that all members have.
    pub roles: Vec<String>,
    /// The name of the identity provider that manages the members.
    pub provider: Option<String>,
    /// The templates that are restricted to this group, as id and name.
    pub templates: Vec<(String, String)>,
}

/// `/roles`: what each role may do.
#[derive(Template)]
#[template(path = "roles.html")]
pub struct RolesPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The built-in roles, then the others by name.
    pub roles: Vec<RoleRow>,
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
