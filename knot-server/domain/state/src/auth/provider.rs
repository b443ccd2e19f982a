//! Notices that a user has left an identity provider that has no SCIM.
//!
//! Such a provider only answers at a sign-in. So the credentials that work without it rest once that is too long ago.
//! The next sign-in there revives them.

use std::time::Duration;

use knot_core::{
    clock::Timestamp,
    model::{Provider, User},
    replica::Replica,
};

/// How long API tokens, SSH keys and passkeys work after a sign-in at the provider.
const VALIDITY: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// What users read whose credentials rest. It fits into the close frame of a WebSocket.
pub const LAPSED: &str = "your identity provider has not signed you in for 30 days: sign in with it in a browser, then try again";

/// Returns whether only sign-ins show that a user still belongs to a provider. A password is an admin's way to make an
/// account independent of it.
pub fn depends_on_sign_ins(replica: &Replica, user: &User) -> bool {
    let provider = user.provider.and_then(|id| replica.get::<Provider>(id));
    provider.is_some_and(|provider| !provider.issuer.is_empty() && provider.scim_tokens.is_empty())
        && user.password().is_none()
}

/// Returns whether a user must sign in at the provider before other credentials work again.
pub fn has_lapsed(replica: &Replica, user: &User, now: Timestamp) -> bool {
    user.provider_sign_in != Timestamp::default()
        && user.provider_sign_in.plus(VALIDITY) < now
        && depends_on_sign_ins(replica, user)
}
