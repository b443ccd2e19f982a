//! The browser of the user whom a story invites: its cookies and its passkey.

use std::collections::BTreeMap;

use knot_test_support::passkey::Passkey;
use reqwest::Response;
use serde_json::Value;

use crate::api::{
    population::{as_browser, cookies},
    wrk::Request,
};

/// The public address of the servers. Passkeys need a host name, but nothing connects to it.
pub(super) const ORIGIN: &str = "http://localhost";

#[derive(Default)]
pub(super) struct Guest {
    /// Each cookie as `NAME=VALUE`, by its name.
    cookies: BTreeMap<String, String>,
    passkey: Option<Passkey>,
}

impl Guest {
    pub(super) fn add_cookies(&self, request: Request) -> Request {
        as_browser(request, &Vec::from_iter(self.cookies.values().cloned()).join("; "))
    }

    pub(super) fn keep_cookies(&mut self, response: &Response) {
        for cookie in cookies(response) {
            let (name, _) = cookie.split_once('=').unwrap_or_default();
            self.cookies.insert(name.to_owned(), cookie.to_owned());
        }
    }

    /// Returns the authenticator's answer, if a response asks for a new passkey or for a sign-in.
    pub(super) fn answer(&mut self, body: &Value) -> Option<Value> {
        let options = body.get("options").filter(|options| options.get("challenge").is_some())?;
        if options.get("user").is_none() {
            return Some(self.passkey.as_ref()?.confirm(ORIGIN, options));
        }
        let (passkey, answer) = Passkey::create(ORIGIN, options);
        self.passkey = Some(passkey);
        Some(answer)
    }
}
