//! The pages of users and their groups and roles, for admins.

use askama::Template;
use knot_api::{Credentials, Limits, ResourceUsage};
use knot_core::clock::Timestamp;

use super::{
    Chrome,
    listing::{Listed, Listing},
    status::Status,
};

/// Maximum number of avatars in the row of a group.
const MAX_FACES: usize = 6;

/// The numbers in the tabs of these pages.
#[derive(Clone, Copy, Debug, Default)]
pub struct UserCounts {
    /// Number of users.
    pub users: usize,
    /// Number of groups.
    pub groups: usize,
    /// Number of roles.
    pub roles: usize,
}

/// `/users`: all users, and a form that invites one.
#[derive(Template)]
#[template(path = "users.html")]
pub struct UsersPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The users, sorted by name.
    pub users: Vec<UserRow>,
    /// The search, the filters and the page.
    pub listing: Listing,
    /// The numbers in the tabs.
    pub counts: UserCounts,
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
    /// The user's second factor.
    pub protection: SignInProtection,
    /// The last sign-in that any server has recorded.
    pub last_sign_in: Option<Timestamp>,
}

/// The strongest second factor of an account.
#[derive(Clone, Copy, Debug, Default)]
pub enum SignInProtection {
    /// A passkey.
    Passkey,
    /// An authenticator app.
    Authenticator,
    /// The identity provider is trusted to ask for one.
    Provider,
    /// There is none.
    #[default]
    None,
}

impl SignInProtection {
    fn status(self) -> Status {
        let (tone, icon, label) = match self {
            Self::Passkey => ("", "passkey", "Passkey"),
            Self::Authenticator => ("", "shield", "Authenticator"),
            Self::Provider => ("", "key", "Provider"),
            Self::None => ("warning", "warning", "None"),
        };
        Status { tone, icon, label }
    }
}

impl Listed for UserRow {
    const FILTERS: &[&str] = &["role", "group", "status", "second-factor"];

    fn texts(&self) -> Vec<&str> {
        vec![&self.name, &self.contact]
    }

    fn values(&self, filter: &str) -> Vec<&str> {
        match filter {
            "role" => self.roles.iter().map(String::as_str).collect(),
            "group" => self.groups.iter().map(String::as_str).collect(),
            "status" => vec![self.status().map_or("Active", |status| status.label)],
            _ => vec![self.protection.status().label],
        }
    }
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
    /// The search, the filters and the page.
    pub listing: Listing,
    /// The numbers in the tabs.
    pub counts: UserCounts,
}

/// `/groups/{name}`: the members and roles of a group.
#[derive(Template)]
#[template(path = "group.html")]
pub struct GroupPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The group, with one page of its members.
    pub group: GroupRow,
    /// The search among the members, and the page.
    pub listing: Listing,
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

impl Listed for GroupRow {
    const FILTERS: &[&str] = &["role"];

    fn texts(&self) -> Vec<&str> {
        self.members.iter().chain([&self.name, &self.description]).map(String::as_str).collect()
    }

    fn values(&self, _role: &str) -> Vec<&str> {
        self.roles.iter().map(String::as_str).collect()
    }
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
