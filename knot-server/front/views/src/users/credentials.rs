//! A user's sessions, tokens, keys and passkeys.

use knot_api::{Confinement, Credentials, Passkey, SecondFactor, Session, Token};
use knot_core::{clock::Timestamp, model, replica::Doc};
use knot_server_rules::accounts::{restriction, second_factor::accepted_twice, sessions, tokens};
use knot_server_state::{
    access::{Caller, Rights, lookup::template_name},
    app::App,
    auth::{self, Credential},
};

use crate::keys;

/// Returns everything with which a user can sign in, except the password.
pub fn show(app: &App, caller: &Caller, user: &Doc<model::User>) -> Credentials {
    let current = match caller.credential {
        Credential::Session { id, .. } => Some(auth::session_id(id)),
        _ => None,
    };
    let sessions = sessions::valid(app, user).into_iter().map(|session| Session {
        current: current.as_ref() == Some(&session.id),
        id: session.id,
        method: session.method,
        address: session.address,
        browser: session.browser,
        started: session.started.to_string(),
        expires: session.expires.to_string(),
    });
    Credentials {
        sessions: sessions.collect(),
        tokens: tokens::valid(app, user).iter().map(|token| show_token(app, token)).collect(),
        keys: keys::of_user(user),
        passkeys: passkeys_of(user),
        second_factor: SecondFactor {
            enabled: user.totp_secret().is_some(),
            required: Rights::of(&app.replica, user).need_second_factor(),
            recovery_codes: user.valid_recovery_codes().count(),
            accepted_twice: accepted_twice(app, user.id()).map(|at| at.to_string()),
        },
    }
}

/// Returns an API token in the API's form.
pub fn show_token(app: &App, token: &Doc<model::Token>) -> Token {
    Token {
        id: token.id().to_string(),
        name: token.name.clone(),
        scopes: token.scopes.iter().cloned().collect(),
        created: token.created.to_string(),
        expires: token.expires.map(|at| at.to_string()),
        confined: token.confined.then(|| show_confinement(app, token)),
    }
}

/// Returns the limits of a confined token. Deleted templates and secrets are left out.
pub fn show_confinement(app: &App, token: &model::Token) -> Confinement {
    let mut shown = Confinement::default();
    let templates = token.templates.iter().filter_map(|id| app.replica.get(*id));
    shown.templates.extend(templates.map(|template| template_name(app, &template)));
    shown
        .secrets
        .extend(token.secrets.iter().filter_map(|id| Some(app.replica.get(*id)?.name.clone())));
    (shown.max_spaces, shown.ttl, shown.dotfiles) = (token.max_spaces, token.ttl, token.dotfiles);
    shown.repositories.extend(token.repositories.keys().cloned());
    shown.push.extend(token.push.iter().cloned());
    shown
}

/// Returns a user's passkeys as the API shows them, oldest first.
fn passkeys_of(user: &model::User) -> Vec<Passkey> {
    let mut passkeys: Vec<_> = user.valid_passkeys().collect();
    passkeys.sort_by_key(|(id, passkey)| (passkey.created, *id));
    passkeys.into_iter().map(|(id, passkey)| show_passkey(id, passkey)).collect()
}

/// Returns a passkey in the API's form.
pub fn show_passkey(
    id: &str,
    model::Passkey { label, created, restriction, .. }: &model::Passkey,
) -> Passkey {
    Passkey {
        id: id.to_owned(),
        label: label.clone(),
        created: created.to_string(),
        scopes: restriction::scopes(restriction),
        expires: restriction.expires.map(|at| at.to_string()),
        expired: restriction.has_expired(Timestamp::now()),
    }
}
