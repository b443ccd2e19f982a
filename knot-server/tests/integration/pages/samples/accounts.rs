//! Sample data for the pages of accounts: the user's own, and those of all users, groups and roles.

use knot_api::{
    Credentials, Limits, Passkey, Provider, ResourceUsage, SecondFactor, Session, SshKey, Token,
    User,
};
use knot_server_http::html::LocalPath;
use knot_server_pages::{
    AccountPage, ActivityPage, ActivityRow, FieldRow, GroupPage, GroupRow, GroupsPage,
    InvitationPage, Listing, ProvidersPage, QrImage, RoleChoice, RoleRow, RolesPage,
    SecondFactorPage, SignInCodePage, UserCounts, UserPage, UserRow, UsersPage,
};

use super::{HOSTILE, chrome, entrance, pair, rendered};

fn text() -> String {
    HOSTILE.to_owned()
}

fn texts() -> Vec<String> {
    vec![text()]
}

/// The current session and another one, an API token and an SSH key.
fn credentials() -> Credentials {
    let session = |current| Session {
        id: text(),
        method: "password".to_owned(),
        address: text(),
        browser: text(),
        started: "2026-11-22T08:12:00Z".to_owned(),
        expires: "2026-11-23T08:12:00Z".to_owned(),
        current,
    };
    let created = "2026-11-22T08:12:00Z".to_owned();
    Credentials {
        sessions: vec![session(true), session(false)],
        tokens: vec![Token {
            id: text(),
            name: text(),
            scopes: texts(),
            created,
            expires: None,
            confined: None,
        }],
        keys: vec![SshKey {
            fingerprint: text(),
            kind: text(),
            label: text(),
            scopes: vec![text()],
            expires: Some(text()),
            expired: true,
            token: None,
        }],
        passkeys: vec![Passkey {
            id: text(),
            label: text(),
            created: text(),
            scopes: vec![text()],
            expires: Some(text()),
            expired: true,
        }],
        second_factor: SecondFactor {
            enabled: true,
            required: true,
            recovery_codes: 9,
            accepted_twice: Some("2026-11-22T08:12:00Z".to_owned()),
        },
    }
}

fn roles() -> Vec<RoleChoice> {
    vec![RoleChoice { name: text(), description: text(), chosen: true }]
}

/// An exceeded limit, and one that this version does not know.
fn usage() -> Vec<ResourceUsage> {
    let usage = |resource, used| ResourceUsage { resource, used: Some(used), limit: Some(5) };
    vec![usage("spaces".to_owned(), 6), usage(text(), 5)]
}

/// A disabled user.
fn row() -> UserRow {
    UserRow {
        id: text(),
        name: text(),
        roles: texts(),
        groups: texts(),
        usage: usage(),
        disabled: Some(text()),
        has_password: true,
        is_reset: false,
        provider: Some(text()),
        contact: text(),
        ..UserRow::default()
    }
}

pub(crate) fn user() -> UserPage {
    UserPage {
        chrome: chrome(),
        user: row(),
        is_self: false,
        may_change: true,
        roles: roles(),
        other_groups: texts(),
        limits: Limits { spaces: Some(text()), ..Limits::default() },
        credentials: credentials(),
        account: "users/0a".to_owned(),
    }
}

pub(crate) fn users() -> UsersPage {
    let enabled = UserRow { disabled: None, ..row() };
    let invited = UserRow { has_password: false, provider: None, ..enabled.clone() };
    let users = vec![row(), enabled, invited];
    UsersPage {
        chrome: chrome(),
        users,
        listing: Listing::default(),
        counts: UserCounts::default(),
        roles: roles(),
        groups: texts(),
    }
}

pub(crate) fn account() -> AccountPage {
    let user = User {
        id: text(),
        name: text(),
        roles: texts(),
        groups: texts(),
        permissions: texts(),
        disabled: None,
        time_zone: text(),
        invited: false,
        reset: false,
        provider: Some(text()),
        git_name: text(),
        git_email: text(),
        dotfiles: None,
    };
    let scopes = vec!["own-spaces".to_owned(), text()];
    AccountPage {
        chrome: chrome(),
        user,
        usage: usage(),
        credentials: credentials(),
        has_password: true,
        passkeys: true,
        scopes,
    }
}

pub(crate) fn invitation(user: Option<String>) -> InvitationPage {
    InvitationPage { chrome: entrance(), code: text(), user }
}

pub(crate) fn role(name: &str, permissions: &[&str]) -> RoleRow {
    RoleRow {
        name: name.to_owned(),
        description: text(),
        permissions: permissions.iter().copied().map(str::to_owned).collect(),
        built_in: false,
        members: 3,
        may_change: true,
        second_factor: true,
        may_protect: true,
    }
}

pub(crate) fn roles_page(roles: Vec<RoleRow>) -> RolesPage {
    RolesPage {
        chrome: chrome(),
        counts: UserCounts::default(),
        roles,
        grantable: vec!["users".to_owned(), text()],
    }
}

fn providers() -> ProvidersPage {
    let provider = Provider {
        name: text(),
        issuer: text(),
        client_id: text(),
        id_claim: text(),
        groups_claim: text(),
        audiences: texts(),
        new_users: true,
        second_factor: true,
        roles: texts(),
        scim_tokens: texts(),
        redirect_uris: texts(),
        scim_url: text(),
    };
    ProvidersPage {
        chrome: chrome(),
        counts: UserCounts::default(),
        providers: vec![provider],
        roles: texts(),
        redirect_uri: text(),
        may_change: true,
    }
}

fn activity() -> ActivityPage {
    let field =
        FieldRow { field: text(), lines: vec![format!("-{HOSTILE}"), format!("+{HOSTILE}")] };
    let entry = ActivityRow {
        time: "2026-11-22T08:12:00Z".to_owned(),
        user: text(),
        sentence: vec![pair(), pair(), (text(), String::new())],
        outcome: text(),
        address: text(),
        server: text(),
        fields: vec![field],
        undelete: Some(text()),
    };
    ActivityPage {
        conflicts: vec![super::templates::listed_conflict()],
        chrome: chrome(),
        days: vec![(text(), vec![entry, ActivityRow::default()])],
        user: text(),
        object: text(),
        refused: true,
        older: text(),
        unreachable: texts(),
    }
}

pub(super) fn every_page() -> Vec<String> {
    let group = GroupRow {
        name: text(),
        description: text(),
        members: texts(),
        roles: texts(),
        templates: vec![pair()],
        provider: None,
    };
    let second_factor = SecondFactorPage {
        chrome: chrome(),
        secret: text(),
        image: QrImage::new(HOSTILE).expect("a short text"),
    };
    let without_second_factor = AccountPage {
        credentials: Credentials { second_factor: SecondFactor::default(), ..credentials() },
        ..account()
    };
    vec![
        rendered(&account()),
        rendered(&activity()),
        rendered(&without_second_factor),
        rendered(&second_factor),
        rendered(&invitation(Some(text()))),
        rendered(&invitation(None)),
        rendered(&users()),
        rendered(&providers()),
        rendered(&SignInCodePage { chrome: entrance(), next: LocalPath::root() }),
        rendered(&user()),
        rendered(&UserPage { may_change: false, ..user() }),
        rendered(&UserPage { is_self: true, ..user() }),
        rendered(&GroupPage {
            chrome: chrome(),
            group: group.clone(),
            listing: Listing::default(),
            roles: texts(),
        }),
        rendered(&GroupsPage {
            chrome: chrome(),
            groups: vec![group],
            listing: Listing::default(),
            counts: UserCounts::default(),
        }),
        rendered(&roles_page(vec![role(HOSTILE, &["users"])])),
    ]
}
