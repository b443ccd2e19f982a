//! Verifies an ID token, as section 3.1.3.7 of OpenID Connect Core demands.
//!
//! The OpenID library checks only the signature. Its own parser refuses a token if any standard claim
//! has an unusual type, even one that knot does not use, such as Auth0's `updated_at`.

use std::time::Duration;

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use knot_core::clock::Timestamp;
use knot_server_monitoring::outbound::quote;
use openidconnect::{
    JsonWebKey as _,
    core::{CoreJsonWebKeySet, CoreJwsSigningAlgorithm as Algorithm},
};
use serde::Deserialize;
use serde_json::Value;

use super::{Claims, OpenIdError, Registration};

/// How far the provider's clock may differ from this server's.
const LEEWAY: Duration = Duration::from_secs(5 * 60);
/// The signatures that a provider may use. Those with a shared secret are not among them.
const ALGORITHMS: [Algorithm; 9] = [
    Algorithm::RsaSsaPkcs1V15Sha256,
    Algorithm::RsaSsaPkcs1V15Sha384,
    Algorithm::RsaSsaPkcs1V15Sha512,
    Algorithm::RsaSsaPssSha256,
    Algorithm::RsaSsaPssSha384,
    Algorithm::RsaSsaPssSha512,
    Algorithm::EcdsaP256Sha256,
    Algorithm::EcdsaP384Sha384,
    Algorithm::EdDsa,
];
/// Google's issuer, and the other spelling that it documents for its tokens.
const GOOGLE: (&str, &str) = ("https://accounts.google.com", "accounts.google.com");

/// An ID token that has not been verified.
pub(super) struct IdToken<'a> {
    header: Header,
    claims: Claims,
    /// The encoded header and claims.
    signed: &'a str,
    signature: Vec<u8>,
}

#[derive(Deserialize)]
struct Header {
    alg: Algorithm,
    kid: Option<String>,
    /// Extensions that a reader must understand.
    crit: Option<Value>,
}

impl<'a> IdToken<'a> {
    pub(super) fn parse(token: &'a str) -> Result<Self, OpenIdError> {
        let decode = |part: &str| BASE64_URL_SAFE_NO_PAD.decode(part.trim_end_matches('=')).ok();
        let parse = || {
            let (signed, signature) = token.rsplit_once('.')?;
            let (header, claims) = signed.split_once('.')?;
            let header = serde_json::from_slice(&decode(header)?).ok()?;
            let claims = serde_json::from_slice(&decode(claims)?).ok()?;
            Some(Self { header, claims, signed, signature: decode(signature)? })
        };
        let is_supported =
            |token: &Self| ALGORITHMS.contains(&token.header.alg) && token.header.crit.is_none();
        parse().filter(is_supported).ok_or_else(|| {
            settings("the ID token has an unsupported form; let the provider sign it with RS256, and not encrypt it")
        })
    }

    pub(super) fn is_signed_by(&self, keys: &CoreJsonWebKeySet) -> bool {
        let Header { alg, kid, .. } = &self.header;
        keys.keys()
            .iter()
            .filter(|key| kid.is_none() || key.key_id().map(|id| id.as_str()) == kid.as_deref())
            .any(|key| key.verify_signature(alg, self.signed.as_bytes(), &self.signature).is_ok())
    }

    /// Returns the claims, if the provider has issued the token for this cluster and this sign-in.
    pub(super) fn verify(
        self,
        keys: &CoreJsonWebKeySet,
        registration: &Registration,
        nonce: &str,
        now: Timestamp,
    ) -> Result<Claims, OpenIdError> {
        if !self.is_signed_by(keys) {
            return Err(settings(
                "none of the provider's keys has signed the ID token; a new key takes a minute",
            ));
        }
        let text = |name| self.claims.get(name).and_then(Value::as_str).unwrap_or_default();
        if !is_issuer(&registration.issuer, text("iss")) {
            return Err(settings(format!(
                "the ID token has the issuer `{}`; check `--issuer`",
                quote(text("iss"))
            )));
        }
        check_audiences(&self.claims, registration)?;
        if text("nonce") != nonce {
            return Err(OpenIdError::NotConfirmed(
                "the ID token belongs to another sign-in".to_owned(),
            ));
        }
        let expires = self.claims.get("exp").and_then(Value::as_f64).unwrap_or_default();
        if expires * 1_000.0 <= now.minus(LEEWAY).0 as f64 {
            return Err(settings(
                "the ID token has expired; check the clocks of this server and the provider",
            ));
        }
        if text("sub").is_empty() {
            return Err(OpenIdError::Provider("the ID token names no user".to_owned()));
        }
        Ok(self.claims)
    }
}

fn is_issuer(expected: &str, named: &str) -> bool {
    named == expected || (expected, named) == GOOGLE
}

fn check_audiences(claims: &Claims, registration: &Registration) -> Result<(), OpenIdError> {
    let client = &registration.client_id;
    // ZITADEL's tokens name the project and all its applications. So knot needs a project of its own there.
    let audiences = match claims.get("aud") {
        Some(Value::Array(all)) => all.iter().collect(),
        one => Vec::from_iter(one),
    };
    // With several audiences, only this claim shows which of them has asked for the token.
    let is_for_another =
        audiences.len() > 1 && claims.get("azp").is_some_and(|party| party != client);
    if is_for_another || !audiences.iter().any(|audience| *audience == client) {
        return Err(settings("the ID token is for another client; check `--client-id`"));
    }
    let name =
        |audience: &Value| audience.as_str().map_or_else(|| audience.to_string(), str::to_owned);
    let others = audiences.into_iter().map(name).filter(|name| name != client);
    let others: Vec<_> = others.collect();
    if others.iter().all(|name| registration.audiences.contains(name)) {
        return Ok(());
    }
    Err(settings(format!(
        "the ID token also names the audiences {}; if you trust them, add each with `--audience`",
        quote(&others.join(", "))
    )))
}

fn settings(cause: impl Into<String>) -> OpenIdError {
    OpenIdError::Settings(cause.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_google_may_leave_out_the_scheme() {
        assert!(is_issuer("https://accounts.google.com", "accounts.google.com"));
        assert!(is_issuer("https://accounts.google.com", "https://accounts.google.com"));
        assert!(!is_issuer("https://id.example.org", "id.example.org"));
        assert!(!is_issuer("https://id.example.org", "accounts.google.com"));
    }
}
