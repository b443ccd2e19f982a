//! Tests of clients that change sides during a partition: servers wait only for what can arrive.
//!
//! No test measures a wait. A server that has waited for its full time gives the reason `slow`.

mod cases;
mod clients;
mod credentials;
pub(crate) mod servers;

use reqwest::{Method, header};
use serde_json::{Value, json};

use crate::api::fixture::{Client, Cluster, HttpResponse, fetch};

/// A program that sends back the last causality token that it has received.
#[derive(Clone, Default)]
pub(crate) struct Program {
    pub(crate) token: String,
    prefers_available: bool,
}

impl Program {
    pub(crate) fn available() -> Self {
        Self { token: String::new(), prefers_available: true }
    }

    /// Returns a program with the same token that accepts no older data.
    fn strict(&self) -> Self {
        Self { prefers_available: false, ..self.clone() }
    }

    pub(crate) async fn send(&mut self, mut request: reqwest::RequestBuilder) -> HttpResponse {
        if !self.token.is_empty() {
            request = request.header("knot-causality-token", &self.token);
        }
        if self.prefers_available {
            request = request.header("prefer", "wait=10").header("prefer", "other, Knot-Available");
        }
        let response = fetch(request).await;
        if !response.causality().is_empty() {
            self.token = response.causality();
        }
        response
    }

    pub(crate) async fn get(&mut self, at: &Client, path: &str) -> HttpResponse {
        self.send(at.request(Method::GET, path)).await
    }

    async fn post(&mut self, at: &Client, path: &str, body: Value) -> HttpResponse {
        self.send(at.request(Method::POST, path).json(&body)).await
    }

    async fn delete(&mut self, at: &Client, path: &str) -> HttpResponse {
        self.send(at.request(Method::DELETE, path)).await
    }

    /// Sets the note of the space `web`.
    pub(crate) async fn note(&mut self, at: &Client, note: &str) -> HttpResponse {
        self.send(at.request(Method::PATCH, "/spaces/web").json(&json!({"note": note}))).await
    }
}

impl HttpResponse {
    /// Returns the servers and the reason in the response's mark, such as `alpha unreachable`.
    pub(crate) fn mark(&self) -> String {
        let values = ["knot-behind", "knot-behind-reason"].map(|name| self.headers.get(name));
        let values: Vec<_> = values.iter().flatten().map(|value| value.to_str().unwrap()).collect();
        values.join(" ")
    }
}

/// Requests a page like a browser, and stores the cookies of the response.
async fn page(browser: &mut Client, base: &str, path: &str) -> HttpResponse {
    let request = browser.http.get(format!("{base}{path}"));
    let response = fetch(request.header(header::COOKIE, &browser.cookies)).await;
    keep_cookies(browser, &response);
    response
}

fn keep_cookies(browser: &mut Client, response: &HttpResponse) {
    let all = format!("{}; {}", browser.cookies, response.cookies());
    let pairs = all.split("; ").filter_map(|pair| pair.split_once('='));
    let newest = std::collections::BTreeMap::from_iter(pairs);
    let pairs: Vec<_> = newest.iter().map(|(name, value)| format!("{name}={value}")).collect();
    browser.cookies = pairs.join("; ");
}

/// Returns two partitioned servers with the space `web` and the user `anna`, and an admin at each.
async fn partitioned() -> (Cluster, [Client; 2]) {
    let mut cluster = Cluster::start().await;
    let admins = cluster.admins().await;
    admins[0].create_template("rust").await;
    admins[0].create_space("web", "rust").await;
    cluster.a.create_user("anna").await;
    cluster.partition().await;
    (cluster, admins)
}

#[tokio::test]
async fn a_browser_remembers_both_of_two_writes_at_the_same_time() {
    let mut cluster = Cluster::start().await;
    let mut browser = cluster.a.sign_in_browser("root").await;
    browser.create_template("rust").await;
    for name in ["web", "db"] {
        browser.create_space(name, "rust").await;
    }
    cluster.partition().await;
    let at_a = browser.patch("/spaces/web", json!({"note": "at alpha"})).await;
    let at_b = browser.through(&cluster.b).patch("/spaces/db", json!({"note": "at beta"})).await;
    for response in [at_a, at_b] {
        keep_cookies(&mut browser, &response);
        response.ok();
    }
    assert_eq!(browser.through(&cluster.b).get("/spaces/web").await.mark(), "alpha unreachable");
}
