//! Named permissions, and the built-in roles that grant them.
//!
//! # Adding a permission
//!
//! 1. Declaration: add it to `permissions!`, and to the built-in roles that grant it. Roles and API
//!    tokens store its name, so never rename it.
//! 2. Use: return it in `Action::permission` or `SpaceAction::permission`.
//! 3. Description: add it to `labels.html` and `roles.html` in `knot-server/front/web/templates`,
//!    to the help text `PERMISSIONS` in `knot-server/cli/src`, and to the table in
//!    `docs/src/accounts.md`.

use std::{collections::BTreeSet, fmt, sync::LazyLock};

use knot_core::{id::Id, model::Role, replica::Replica};

macro_rules! permissions {
    ($( $(#[$doc:meta])* $variant:ident = $name:literal; )+) => {
        /// A permission. Roles and API tokens store its name.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Permission { $( $(#[$doc])* $variant ),+ }

        impl Permission {
            /// All permissions.
            pub const ALL: &[Self] = &[$( Self::$variant ),+];

            /// Returns the name.
            pub const fn as_str(self) -> &'static str {
                match self { $( Self::$variant => $name ),+ }
            }
        }
    };
}

permissions! {
    /// Create spaces, do everything with own ones, and use those that others share.
    OwnSpaces = "own-spaces";
    /// See the spaces of all users, with their usage and logs.
    SeeSpaces = "see-spaces";
    /// Start and stop the spaces of all users.
    RunSpaces = "run-spaces";
    /// Change, move and delete the spaces of all users.
    ChangeSpaces = "change-spaces";
    /// Open terminals, commands, files and ports in the spaces of all users, share them and set their
    /// parameters.
    EnterSpaces = "enter-spaces";
    /// See and change all templates.
    Templates = "templates";
    /// See and change variables.
    Variables = "variables";
    /// Invite and remove servers. A server can read and sign everything, so this permission
    /// includes all others in effect.
    Servers = "servers";
    /// See the cluster's backups, change their schedule, and run drills.
    Backups = "backups";
    /// Change what templates may ask of the host.
    HostPolicy = "host-policy";
    /// Manage users, groups and roles. Nobody can grant a permission that they lack.
    Users = "users";
    /// Read the activity log.
    Activity = "activity";
    /// Change the own password, keys, tokens and settings. Every user has it; API tokens may not.
    Account = "account";
}

impl Permission {
    /// Parses the output of `as_str`.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|permission| permission.as_str() == name)
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`", self.as_str())
    }
}

/// The scope of an API token that may do everything that its owner may.
pub const ALL_SCOPES: &str = "all";

/// A set of permissions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Permissions(u32);

impl Permissions {
    /// Returns all permissions.
    pub fn all() -> Self {
        Permission::ALL.iter().copied().collect()
    }

    /// Returns the permissions that these scopes of an API token leave.
    pub fn of_scopes(scopes: &BTreeSet<String>) -> Self {
        match scopes.contains(ALL_SCOPES) {
            true => Self::all(),
            false => scopes.iter().filter_map(|scope| Permission::from_name(scope)).collect(),
        }
    }

    /// Returns whether the set has a permission.
    pub fn contains(self, permission: Permission) -> bool {
        self.0 & (1 << permission as u32) != 0
    }

    /// Returns whether this set has every permission of the other one.
    pub fn includes(self, other: Self) -> bool {
        other.0 & !self.0 == 0
    }

    /// Returns the permissions of both sets.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns the permissions that `other` has too.
    #[must_use]
    pub fn limited_to(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// Returns the permissions that `other` lacks.
    #[must_use]
    pub fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// Returns whether the set has a permission that concerns more than the user's own account and
    /// spaces.
    pub fn is_administrative(self) -> bool {
        let own = [Permission::Account, Permission::OwnSpaces].into_iter().collect();
        self.without(own) != Self::default()
    }

    /// Returns the permissions.
    pub fn iter(self) -> impl Iterator<Item = Permission> {
        Permission::ALL.iter().copied().filter(move |permission| self.contains(*permission))
    }
}

impl FromIterator<Permission> for Permissions {
    fn from_iter<T: IntoIterator<Item = Permission>>(permissions: T) -> Self {
        Self(permissions.into_iter().fold(0, |bits, permission| bits | 1 << permission as u32))
    }
}

/// A role that exists in every cluster.
#[derive(Clone, Copy, Debug)]
pub struct BuiltIn {
    /// The name, which no other role can have.
    pub name: &'static str,
    /// The purpose of the role.
    pub description: &'static str,
    /// What it grants.
    pub permissions: &'static [Permission],
}

/// The built-in roles.
pub const BUILT_IN: &[BuiltIn] = &[
    BuiltIn {
        name: "admin",
        description: "Everything, including the spaces of other users",
        permissions: Permission::ALL,
    },
    BuiltIn {
        name: "operator",
        description: "Keeps all spaces running, without entering those of others",
        permissions: &[
            Permission::OwnSpaces,
            Permission::SeeSpaces,
            Permission::RunSpaces,
            Permission::ChangeSpaces,
            Permission::Activity,
        ],
    },
    BuiltIn {
        name: "template-author",
        description: "Changes templates and the variables that they use",
        permissions: &[Permission::OwnSpaces, Permission::Templates, Permission::Variables],
    },
    BuiltIn {
        name: "auditor",
        description: "Reads the activity log and sees all spaces, without changing anything",
        permissions: &[Permission::SeeSpaces, Permission::Activity],
    },
    BuiltIn {
        name: "user",
        description: "Creates spaces, and uses those that others share",
        permissions: &[Permission::OwnSpaces],
    },
];

/// Returns what a role grants: a built-in role by its name, others by their id. Nothing if the role
/// does not exist.
pub fn of_role(replica: &Replica, role: &str) -> Permissions {
    if let Some(built_in) = BUILT_IN.iter().find(|built_in| built_in.name == role) {
        return built_in.permissions.iter().copied().collect();
    }
    let custom = role.parse::<Id<Role>>().ok().and_then(|id| replica.get(id));
    let names = custom.iter().flat_map(|role| &role.permissions);
    names.filter_map(|name| Permission::from_name(name)).collect()
}

/// Returns whether a role, as in [`of_role`], counts only for users who have signed in with a second
/// factor.
pub fn requires_second_factor(replica: &Replica, role: &str) -> bool {
    let id = built_in_document(role).or_else(|| role.parse().ok());
    let document = id.and_then(|id| replica.get::<Role>(id));
    document.is_some_and(|role| !role.second_factor.is_empty())
}

/// Returns the id of the document that says whether a built-in role requires a second factor. It
/// exists only if an admin has ever required one.
pub fn built_in_document(role: &str) -> Option<Id<Role>> {
    // Each request needs them, and each is a hash.
    static IDS: LazyLock<Vec<Id<Role>>> =
        LazyLock::new(|| BUILT_IN.iter().map(|built_in| Role::id_of(built_in.name, 0)).collect());
    BUILT_IN.iter().zip(&*IDS).find(|(built_in, _)| built_in.name == role).map(|(_, id)| *id)
}

/// Returns the names of roles, as in [`of_role`]. Leaves out those that were deleted.
pub fn role_names(replica: &Replica, roles: &BTreeSet<String>) -> Vec<String> {
    let name = |role: &String| match role.parse::<Id<Role>>() {
        Ok(id) => replica.get(id).map(|role| role.name.clone()),
        Err(_) => Some(role.clone()),
    };
    let mut names: Vec<_> = roles.iter().filter_map(name).collect();
    names.sort();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scopes_limit_what_roles_grant() {
        let scopes = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let admin = Permissions::all();
        assert_eq!(admin.limited_to(Permissions::of_scopes(&scopes(&["all"]))), admin);
        assert_eq!(admin.limited_to(Permissions::of_scopes(&scopes(&[]))), Permissions::default());
        let read = Permissions::of_scopes(&scopes(&["see-spaces", "unknown"]));
        assert_eq!(read.iter().collect::<Vec<_>>(), [Permission::SeeSpaces]);
        assert!(admin.includes(read) && !read.includes(admin));
        assert!(!read.contains(Permission::Account));
    }

    #[test]
    fn everything_beyond_own_spaces_is_administrative() {
        let is_administrative = |name: &str| {
            let role = BUILT_IN.iter().find(|role| role.name == name).unwrap();
            role.permissions.iter().copied().collect::<Permissions>().is_administrative()
        };
        assert_eq!(["user", "auditor", "admin"].map(is_administrative), [false, true, true]);
    }
}
