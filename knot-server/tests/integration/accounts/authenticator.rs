//! Adds a passkey and signs in with it, for tests that need no browser.

use knot_test_support::passkey::Passkey;
use serde_json::json;

use crate::api::fixture::{Client, HttpResponse};

pub(super) struct Authenticator(Passkey);

impl Authenticator {
    /// Adds a new passkey to the account of a browser.
    pub(super) async fn add(browser: &Client) -> Self {
        let begun = browser.get("/me/passkeys/options").await;
        let cookies = format!("{}; {}", browser.cookies, begun.cookies());
        let (passkey, answer) = Passkey::create(&origin(browser), &begun.ok()["options"]);
        let request = json!({"label": "phone", "answer": answer});
        Client { cookies, ..browser.clone() }.post("/me/passkeys", request).await.ok();
        Self(passkey)
    }

    /// Returns the id that the API shows.
    pub(super) fn id(&self) -> String {
        self.0.id()
    }

    pub(super) async fn sign_in(&self, visitor: &Client) -> HttpResponse {
        let begun = visitor.get("/sign-in/passkey/options").await;
        let browser = Client { cookies: begun.cookies(), ..visitor.clone() };
        let answer = self.0.confirm(&origin(visitor), &begun.ok()["options"]);
        browser.post("/sign-in/passkey", json!({"answer": answer})).await
    }
}

fn origin(client: &Client) -> String {
    client.base.replace("127.0.0.1", "localhost")
}
