//! SSH keys.

use knot_api::SshKey;
use knot_core::{
    clock::Timestamp,
    model::{Restriction, User},
};
use knot_server_rules::accounts::restriction;
use knot_server_ssh::keys::AuthorizedKey;

/// Returns a key in the API's form.
pub fn show(key: &AuthorizedKey, restriction: &Restriction) -> SshKey {
    SshKey {
        fingerprint: key.fingerprint(),
        kind: key.kind(),
        label: key.label(),
        scopes: restriction::scopes(restriction),
        expires: restriction.expires.map(|at| at.to_string()),
        expired: restriction.has_expired(Timestamp::now()),
        token: restriction.token.map(|token| token.to_string()),
    }
}

/// Returns a user's SSH keys, including expired ones.
pub fn of_user(user: &User) -> Vec<SshKey> {
    user.valid_keys().filter_map(|key| to_api(&key.line, &key.restriction)).collect()
}

/// Returns a stored key in the API's form.
pub fn to_api(line: &str, restriction: &Restriction) -> Option<SshKey> {
    AuthorizedKey::parse(line).ok().map(|key| show(&key, restriction))
}
