//! The pages of all users and of one, for admins.

mod table;

use askama::Template;
use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_api::{Credentials, Limits, ResourceUsage};
use knot_core::{
    clock::Timestamp,
    model::{Group, ProviderTrust, Role, SignIns, Token, User},
    replica::{CausalityToken, Doc, Replica},
};
use knot_server_http::{
    html::html,
    http::{
        causality::recent,
        extract::{PathParam, QueryParams},
    },
};
use knot_server_rules::accounts::{groups::provider_name, users::DEFAULT_ROLE};
use knot_server_state::{
    access::{
        Caller,
        lookup::find_user,
        permissions::{self, Action},
        rights,
    },
    app::App,
    auth::roles::{Permission, Permissions},
    names::users::by_name,
    table::Table,
};
use knot_server_views::{
    groups as api_groups, limits, roles as api_roles,
    status::Status,
    users::{credentials, to_api},
};

use super::{
    Chrome, ListingQuery,
    listing::{Direction, Listing},
    visitor::Visitor,
};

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
    /// Whether the user has none because of an admin's reset.
    pub is_reset: bool,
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

impl UserRow {
    pub(super) fn is_disabled(&self) -> bool {
        self.disabled.is_some()
    }

    /// Returns what is unusual about the account.
    pub(super) fn status(&self) -> Option<Status> {
        match (&self.disabled, self.has_password || self.provider.is_some()) {
            (Some(_), _) => Some(Status::DISABLED),
            (None, false) if self.is_reset => Some(Status::RESET),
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

pub(super) async fn users(
    State(app): State<App>,
    visitor: Visitor,
    QueryParams(query): QueryParams<ListingQuery>,
) -> Response {
    if let Err(problem) = permissions::check(&visitor.caller, Action::Users) {
        return visitor.show_problem(problem);
    }
    let Visitor { caller, chrome } = visitor;
    let (listing, ids) = Table::<UserRow>::read(&app, |table| {
        let (listing, rows) = Listing::of_table(&query, table, Direction::Ascending);
        (listing, Vec::from_iter(rows.iter().filter_map(|row| row.id.parse().ok())))
    });
    let users = ids.into_iter().filter_map(|id| app.replica.get(id));
    let page = html(&UsersPage {
        chrome,
        listing,
        counts: counts(&app),
        users: users.map(|user| user_row(&app, &user)).collect(),
        roles: roles_to_give(&app, &caller, &[DEFAULT_ROLE.to_owned()]),
        groups: group_names(&app, &caller),
    });
    caller.answer(page, &recent_changes(&app.replica)).into_response()
}

fn user_row(app: &App, user: &Doc<User>) -> UserRow {
    let shown = to_api(app, user);
    let mut contact = vec![user.display_name.as_str(), user.email.as_str()];
    contact.retain(|part| !part.is_empty());
    let records = app.replica.all_records::<SignIns>(user.id()).into_iter();
    UserRow {
        id: shown.id,
        name: shown.name,
        roles: shown.roles,
        groups: shown.groups,
        usage: limits::of(app, user).usage,
        disabled: shown.disabled,
        has_password: user.password().is_some(),
        is_reset: shown.reset,
        provider: shown.provider,
        contact: contact.join(", "),
        protection: protection(app, user),
        last_sign_in: records.flat_map(|(_, one)| one.sessions).map(|one| one.started).max(),
    }
}

fn protection(app: &App, user: &User) -> SignInProtection {
    let provider = user.provider.and_then(|provider| app.replica.get(provider));
    if user.valid_passkeys().any(|(_, key)| !key.restriction.has_expired(Timestamp::now())) {
        SignInProtection::Passkey
    } else if user.totp_secret().is_some() {
        SignInProtection::Authenticator
    } else if provider.is_some_and(|one| one.trusted_with.contains(&ProviderTrust::SecondFactor)) {
        SignInProtection::Provider
    } else {
        SignInProtection::None
    }
}

pub(super) fn counts(app: &App) -> UserCounts {
    UserCounts {
        users: by_name(&app.replica).count(),
        groups: app.replica.list::<Group>().len(),
        roles: api_roles::all(app).len(),
    }
}

/// Returns the roles that a caller can give. Those in `chosen` are chosen.
pub(super) fn roles_to_give(app: &App, caller: &Caller, chosen: &[String]) -> Vec<RoleChoice> {
    let roles = api_roles::all(app).into_iter();
    roles
        .filter(|role| caller.permissions.includes(granted(&role.permissions)))
        .map(|role| RoleChoice {
            chosen: chosen.contains(&role.name),
            name: role.name,
            description: role.description,
        })
        .collect()
}

pub(super) fn granted(names: &[String]) -> Permissions {
    names.iter().filter_map(|name| Permission::from_name(name)).collect()
}

/// Returns the groups whose members admins manage.
fn group_names(app: &App, caller: &Caller) -> Vec<String> {
    let mut groups = api_groups::visible(app, caller);
    groups.retain(|group| provider_name(app, group.provider).is_none());
    groups.iter().map(|group| group.name.clone()).collect()
}

/// Returns the token for everything that decides what users may do.
pub(super) fn recent_changes(replica: &Replica) -> CausalityToken {
    let mut token = recent::<User>(replica, |_| true);
    token.extend(&recent::<Group>(replica, |_| true));
    token.extend(&recent::<Role>(replica, |_| true));
    token
}

pub(super) async fn user(
    State(app): State<App>,
    visitor: Visitor,
    PathParam(key): PathParam,
) -> Response {
    let found = permissions::check(&visitor.caller, Action::Users);
    let user = match found.and_then(|()| find_user(&app, &key)) {
        Ok(user) => user,
        Err(problem) => return visitor.show_problem(problem),
    };
    let Visitor { caller, chrome } = visitor;
    let row = user_row(&app, &user);
    let mut other_groups = group_names(&app, &caller);
    other_groups.retain(|group| !row.groups.contains(group));
    let page = html(&UserPage {
        chrome,
        is_self: user.id() == caller.user,
        may_change: caller.permissions.includes(rights(&app.replica, &user).0),
        roles: roles_to_give(&app, &caller, &row.roles),
        other_groups,
        limits: limits::of(&app, &user).own,
        credentials: credentials::show(&app, &caller, &user),
        account: format!("users/{}", user.id()),
        user: row,
    });
    let mut token = recent_changes(&app.replica);
    token.extend(&recent::<Token>(&app.replica, |_| true));
    caller.answer(page, &token).into_response()
}
