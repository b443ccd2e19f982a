//! Cookies that hold the state between two steps of a sign-in. They are encrypted with a data key of
//! the cluster, so any server can continue what another one began, and nobody else can read them.
//!
//! They are also signed with a session key. A removed server still has its data keys, but its removal
//! retires the session keys.

use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue};
use knot_core::{
    clock::Timestamp,
    id::Id,
    model::Provider,
    secrets::{Sealed, SecretLocation},
};
use knot_server_state::{
    app::App,
    auth::cookies::cookie,
    problem::{Code, Problem},
};
use serde::{Serialize, de::DeserializeOwned};

/// A cookie of this kind.
#[derive(Clone, Copy, Debug)]
pub struct SealedCookie<'a> {
    /// The name, without the prefix that all cookies of knot have. The content of one cookie is not
    /// valid under another name.
    pub name: &'a str,
    /// How long the content is valid.
    pub lifetime: Duration,
}

impl SealedCookie<'_> {
    /// Returns the `Set-Cookie` header that stores a state in the browser.
    ///
    /// # Errors
    /// This server has not received a data key yet.
    pub fn store(self, app: &App, state: &impl Serialize) -> Result<HeaderValue, Problem> {
        let until = Timestamp::now().plus(self.lifetime);
        let text = serde_json::to_vec(&(until, state)).map_err(|error| {
            tracing::error!(%error, "cannot encode the state of a sign-in");
            Problem::internal()
        })?;
        let sealed = app.keys.keyring().seal(self.location(), &text).map_err(|error| {
            let retry_after = Some(1);
            Problem { retry_after, ..Problem::new(Code::Busy, error.to_string()) }
        })?;
        let sealed = sealed.to_string();
        let value = format!("{}.{sealed}", app.keys.sign_state(&sealed)?);
        self.header(app, &value, self.lifetime.as_secs()).ok_or_else(Problem::internal)
    }

    /// Returns the state that the browser holds, if it is still valid.
    pub fn read<T: DeserializeOwned>(self, app: &App, headers: &HeaderMap) -> Option<T> {
        let (signature, sealed) = cookie(headers, &self.full_name(app.https))?.split_once('.')?;
        let sealed: Sealed =
            app.keys.has_signed_state(sealed, signature).then_some(sealed)?.parse().ok()?;
        let text = app.keys.keyring().open(self.location(), &sealed).ok()?;
        let (until, state): (Timestamp, T) = serde_json::from_slice(text.expose()).ok()?;
        (Timestamp::now() <= until).then_some(state)
    }

    /// Returns the `Set-Cookie` header that deletes the cookie.
    pub fn clear(self, app: &App) -> Option<HeaderValue> {
        self.header(app, "", 0)
    }

    fn full_name(self, https: bool) -> String {
        // Pages of spaces, on neighbouring host names, cannot set cookies with this prefix.
        format!("{}knot_{}", if https { "__Host-" } else { "" }, self.name)
    }

    fn header(self, app: &App, value: &str, age: u64) -> Option<HeaderValue> {
        let secure = if app.https { "; Secure" } else { "" };
        let name = self.full_name(app.https);
        format!("{name}={value}; Path=/; HttpOnly; SameSite=Lax; Max-Age={age}{secure}")
            .parse()
            .ok()
    }

    /// Returns the location for which the state is sealed. No document has it.
    fn location(&self) -> SecretLocation<'_> {
        SecretLocation { doc: Id::<Provider>::default().into(), field: self.name }
    }
}
