//! Users with their credentials, groups and roles.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Passkey, SshKey};

use super::Space;

/// A user's name and password. The response contains a session cookie or an API token.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct SignIn {
    /// The user's name.
    pub user: String,
    /// The user's password.
    pub password: String,
    /// The code that the user's authenticator app shows, or a recovery code. Required if the user has
    /// a second factor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// Requests an API token with this name instead of a session cookie. It may do everything that
    /// the user may, and is valid for 90 days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_name: Option<String>,
}

/// The response to a successful sign-in.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct SignedIn {
    /// The user who signed in.
    pub user: User,
    /// The API token, if the request named one. It is not shown again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// Whether the token lasts only an hour, because the server could not store it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub temporary: bool,
}

/// Stands for the API token of a request, in place of its id.
pub const CURRENT_TOKEN: &str = "current";

/// A user account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct User {
    /// The user's identifier.
    pub id: String,
    /// The user's name.
    pub name: String,
    /// The names of the user's roles, without those of groups.
    pub roles: Vec<String>,
    /// The names of the user's groups.
    pub groups: Vec<String>,
    /// The permissions from all of the user's roles.
    pub permissions: Vec<String>,
    /// Why the user may not sign in; null if the user may.
    pub disabled: Option<String>,
    /// The IANA time zone in which the schedules of the user's spaces apply.
    pub time_zone: String,
    /// The identity provider that the account belongs to; null if admins manage it.
    #[serde(default)]
    pub provider: Option<String>,
    /// Whether the user has neither a password nor a provider, and so needs a link to sign in.
    #[serde(default)]
    pub invited: bool,
    /// Whether the user needs that link because an admin has reset an account that was in use.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reset: bool,
    /// The author's name in the user's commits.
    #[serde(default)]
    pub git_name: String,
    /// The author's address in the user's commits.
    #[serde(default)]
    pub git_email: String,
    /// The address of the repository with the user's dotfiles; null for none.
    #[serde(default)]
    pub dotfiles: Option<String>,
}

/// The users of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Users {
    /// The users, sorted by name.
    pub users: Vec<User>,
}

/// A user to create. With all roles and groups, the user may do no more than the caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CreateUser {
    /// The name: letters, digits, dots, dashes and underscores.
    pub name: String,
    /// The names of the roles. If left out, the role `user`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roles: Option<Vec<String>>,
    /// The names of groups to add the user to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
}

/// A link on which a user chooses a password. It works once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PasswordLink {
    /// The user.
    pub user: User,
    /// The address of the page.
    pub url: String,
    /// When the link expires.
    pub expires: String,
}

/// Changes to a user. Fields that are left out stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EditUser {
    /// The new name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The names of all roles that the user should have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roles: Option<Vec<String>>,
    /// The list that the client had read. With it, only the differences to `roles` are saved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roles_before: Option<Vec<String>>,
}

/// Why a user is disabled.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DisableUser {
    /// The reason, for admins.
    #[serde(default)]
    pub reason: String,
}

/// A reset of a user's credentials. It ends all sessions, API tokens and the password.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ResetUser {
    /// Whether the user's SSH keys stay valid.
    #[serde(default)]
    pub keep_keys: bool,
    /// Whether the user keeps the second factor and the passkeys.
    #[serde(default)]
    pub keep_second_factor: bool,
}

/// The use of a password link.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct AcceptInvitation {
    /// The code in the link's address.
    pub code: String,
    /// The new password.
    pub password: String,
}

/// A change of the caller's password. It ends all other sessions and all API tokens.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct ChangePassword {
    /// The current password.
    pub current: String,
    /// The new password.
    pub new: String,
}

/// Changes to the caller's account. Fields that are left out stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EditMe {
    /// The IANA time zone in which the schedules of the user's spaces apply; empty for UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// The author's name in commits; empty for the account's full name, or else its name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub git_name: Option<String>,
    /// The author's address in commits; empty for that of the account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub git_email: Option<String>,
    /// The address of a repository with dotfiles; empty for none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dotfiles: Option<String>,
}

/// Everything with which a user can sign in, except the password.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Credentials {
    /// Sign-in sessions of browsers, newest first.
    pub sessions: Vec<Session>,
    /// API tokens, newest first.
    pub tokens: Vec<Token>,
    /// SSH keys.
    pub keys: Vec<SshKey>,
    /// Passkeys, oldest first.
    #[serde(default)]
    pub passkeys: Vec<Passkey>,
    /// The second factor.
    pub second_factor: SecondFactor,
}

/// The second factor of a user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecondFactor {
    /// Whether the user signs in with the codes of an authenticator app.
    pub enabled: bool,
    /// Whether some of the user's roles count only with a second factor.
    pub required: bool,
    /// The number of unused recovery codes.
    pub recovery_codes: usize,
    /// When two servers last accepted the same code, during a partition. Somebody may have copied
    /// it. Null if that did not happen in the last 12 hours.
    pub accepted_twice: Option<String>,
}

/// An authenticator app to set up.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct SetUpSecondFactor {
    /// The secret that the app has: 20 random bytes in Base32.
    pub secret: String,
    /// The code that the app shows now.
    pub code: String,
}

/// Proof that the caller has the second factor.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct ConfirmSecondFactor {
    /// The code that the authenticator app shows now, or a recovery code.
    pub code: String,
}

/// Recovery codes. Each replaces a code of the authenticator app once.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct RecoveryCodes {
    /// The codes. They are not shown again.
    pub recovery_codes: Vec<String>,
}

/// A sign-in session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Session {
    /// The session's identifier.
    pub id: String,
    /// How the user signed in: `password`, `code` (with a password), `recovery-code`, `link`, `openid`
    /// or `passkey`.
    pub method: String,
    /// The client's IP address; empty if unknown.
    pub address: String,
    /// The browser, as its `User-Agent` header names it.
    pub browser: String,
    /// When the session began.
    pub started: String,
    /// When it expires.
    pub expires: String,
    /// Whether this request belongs to it.
    pub current: bool,
}

/// An API token, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Token {
    /// The token's identifier.
    pub id: String,
    /// Its purpose.
    pub name: String,
    /// The names of permissions for which it may be used, or `all`.
    pub scopes: Vec<String>,
    /// When it was created.
    pub created: String,
    /// When it expires; null for never.
    pub expires: Option<String>,
    /// Its limits, if it is confined. It then has no scopes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confined: Option<crate::Confinement>,
}

impl Token {
    /// Returns in words what it may be used for: its scopes, or its limits.
    pub fn purpose(&self) -> String {
        self.confined.as_ref().map_or_else(|| self.scopes.join(", "), ToString::to_string)
    }
}

/// An API token to create.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CreateToken {
    /// Its purpose.
    pub name: String,
    /// The names of permissions for which it may be used, or `all`. Required unless it is confined.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// After how many days it expires, at most 3650. If left out, 90.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::spelling::days")]
    pub days: Option<u32>,
    /// The limits of a token that can only use the spaces that it creates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confined: Option<crate::Confinement>,
}

/// A new API token.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct CreatedToken {
    /// The token.
    #[serde(flatten)]
    pub token: Token,
    /// The secret for the `Authorization` header. It is not shown again.
    pub secret: String,
}

/// A role: a named set of permissions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Role {
    /// Its name.
    pub name: String,
    /// What it is for.
    pub description: String,
    /// The names of the permissions that it grants.
    pub permissions: Vec<String>,
    /// Whether it exists in every cluster, and always grants the same.
    pub built_in: bool,
    /// Whether it counts only for users who have signed in with a second factor.
    pub second_factor: bool,
}

/// Whether a role counts only for users who have signed in with a second factor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RequireSecondFactor {
    /// Whether it does.
    pub required: bool,
}

/// All roles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Roles {
    /// The built-in roles, then the others by name.
    pub roles: Vec<Role>,
}

/// A role to create, or the new content of an existing one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SetRole {
    /// What it is for. If left out, it stays as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// The names of the permissions that it grants. Only with `exists: true` may they be left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permissions: Option<Vec<String>>,
    /// The list that the client had read. With it, only the differences to `permissions` are saved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permissions_before: Option<Vec<String>>,
    /// With `false`, an existing role is not replaced. With `true`, a missing one is not created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exists: Option<bool>,
}

/// A group of users. Templates can be restricted to groups, and a group can have roles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Group {
    /// Its name.
    pub name: String,
    /// A description for admins.
    pub description: String,
    /// The names of its members.
    pub members: Vec<String>,
    /// The names of the roles that its members have.
    pub roles: Vec<String>,
    /// The identity provider that manages its members; null if admins do.
    #[serde(default)]
    pub provider: Option<String>,
}

/// The groups that the caller may see: with the permission `users` all of them, or else the
/// caller's own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Groups {
    /// The groups, sorted by name.
    pub groups: Vec<Group>,
}

/// A group to create.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CreateGroup {
    /// Its name.
    pub name: String,
    /// A description for admins.
    #[serde(default)]
    pub description: String,
    /// The names of the roles that its members have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<String>,
    /// The group of an identity provider whose members it has. They become members when they sign in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<GroupSource>,
}

/// A group of an identity provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupSource {
    /// The provider's name.
    pub provider: String,
    /// The group's id there, as it is in the provider's claim.
    pub external_id: String,
}

/// A space that its owner wants to give to the caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Offer {
    /// The space's identifier.
    pub space: String,
    /// The space's name.
    pub name: String,
    /// The name of its owner.
    pub owner: String,
}

/// A space that the caller has accepted as their own.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AcceptedSpace {
    /// The space.
    #[serde(flatten)]
    pub space: Space,
    /// A warning for the new owner about its volumes.
    pub warning: String,
}

/// The spaces that the caller may accept as their own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Offers {
    /// The offers, sorted by name.
    pub offers: Vec<Offer>,
}
