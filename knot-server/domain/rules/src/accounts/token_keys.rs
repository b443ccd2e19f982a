//! The SSH keys that end with an API token.

use knot_core::{
    clock::Timestamp,
    model::{User, UserKey},
    replica::{Doc, Replica},
};
use knot_server_state::{access::Caller, app::App};

/// Removes the SSH keys of a user whose API tokens have ended. They sign nobody in, so this only tidies the list.
pub(super) async fn remove_ended(app: &App, caller: &Caller, user: &Doc<User>) {
    let ended = ended(&app.replica, user);
    if ended.is_empty() {
        return;
    }
    let edit = app.replica.edit::<User, _>(user.id(), caller.author(), move |user| {
        user.retain_keys(User::keys, |fingerprint| !ended.contains(fingerprint));
        Ok(())
    });
    if let Err(error) = edit.await {
        tracing::warn!(user = %user.id(), %error, "cannot remove the SSH keys of a deleted token");
    }
}

/// Returns the fingerprints of a user's keys whose API tokens are deleted or have expired.
pub(super) fn ended(replica: &Replica, user: &User) -> Vec<String> {
    let has_ended = |key: &UserKey| {
        key.restriction.token.is_some_and(|token| {
            key.restriction.has_expired(Timestamp::now()) || replica.tombstone(token).is_some()
        })
    };
    let ended = user.keys.keys().filter(|fingerprint| user.key(fingerprint).is_some_and(has_ended));
    ended.cloned().collect()
}
