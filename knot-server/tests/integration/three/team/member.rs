//! A user who knows which answer each request must get.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use knot_api::CAUSALITY_HEADER;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::{Interval, MissedTickBehavior, interval};

use crate::api::fixture::{Client, HttpResponse, PASSWORD, http};

/// Minimum time between two requests of a working user.
const PACE: Duration = Duration::from_millis(500);
/// Maximum number of times that a user sends one request.
const MAX_ATTEMPTS: usize = 500;

/// A built-in role, and the statuses that it gets.
pub(super) struct Role {
    pub(super) name: &'static str,
    has_spaces: bool,
    /// For reading and for changing another user's space.
    foreign: [u16; 2],
    /// For each of [`LISTS`].
    lists: [u16; 3],
}

const LISTS: [&str; 3] = ["/activity?limit=1", "/variables", "/users?limit=1"];

pub(super) static ROLES: [Role; 5] = [
    Role { name: "user", has_spaces: true, foreign: [404, 404], lists: [403, 403, 403] },
    Role { name: "auditor", has_spaces: false, foreign: [200, 403], lists: [200, 403, 403] },
    Role { name: "template-author", has_spaces: true, foreign: [404, 404], lists: [403, 200, 403] },
    Role { name: "operator", has_spaces: true, foreign: [200, 200], lists: [200, 403, 403] },
    Role { name: "admin", has_spaces: true, foreign: [200, 200], lists: [200, 200, 200] },
];

/// The number of requests of all users, by outcome.
#[derive(Debug, Default)]
pub(super) struct Tally {
    pub(super) answers: AtomicUsize,
    /// Requests to a server that said that it is behind.
    behind: AtomicUsize,
    /// Requests for which the balancer got no response.
    lost: AtomicUsize,
    /// Tells the users to stop.
    pub(super) done: AtomicBool,
}

/// The last acknowledged edit of a user.
pub(super) struct Note {
    pub(super) space: String,
    text: String,
}

impl Note {
    /// Returns whether a space shows the edit. It can be in a conflict with an earlier one, whose
    /// server was killed before it responded.
    pub(super) fn is_in(&self, space: &Value) -> bool {
        space["note"] == self.text || space["conflicts"].to_string().contains(&self.text)
    }
}

/// A signed-in user behind the balancer.
pub(super) struct Member {
    name: String,
    role: &'static Role,
    client: Client,
    /// The causality token of the last response.
    seen: String,
    note: Option<Note>,
    pace: Interval,
    tally: Arc<Tally>,
}

impl Member {
    /// Accepts an invitation, and creates a space if the role allows it.
    pub(super) async fn join(
        balancer: SocketAddr,
        role: &'static Role,
        link: &Value,
        tally: Arc<Tally>,
    ) -> Self {
        let base = format!("http://{balancer}");
        let client = Client { base, http: http(), token: None, cookies: String::new() };
        let name = link["user"]["name"].as_str().unwrap().to_owned();
        let pace = interval(PACE / 25);
        let mut member = Self { name, role, client, seen: String::new(), note: None, pace, tally };
        let (_, code) = link["url"].as_str().unwrap().split_once("code=").unwrap();
        let password = json!({"code": code, "password": PASSWORD});
        let accepted = member.expect(200, Method::POST, "/invitations/accept", password).await;
        member.client.cookies = accepted.cookies();
        let status = if role.has_spaces { 201 } else { 403 };
        let space = json!({"name": "dev", "template": "plain"});
        let created = member.expect(status, Method::POST, "/spaces", space).await.json();
        member.note =
            created["id"].as_str().map(|id| Note { space: id.to_owned(), text: String::new() });
        member
    }

    /// Works until the test is done. `foreign` is the id of another user's space.
    pub(super) async fn work(mut self, foreign: String) -> Option<Note> {
        self.pace = interval(PACE);
        self.pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Users begin at different steps, so that every fault meets every kind of request.
        for step in self.name.bytes().map(usize::from).sum::<usize>().. {
            match step % 4 {
                _ if self.tally.done.load(Relaxed) => break,
                0 => self.edit_own_space(step).await,
                1 => self.try_foreign_space(&foreign).await,
                2 => self.read_lists().await,
                _ => self.use_and_revoke_token().await,
            }
        }
        self.note
    }

    async fn edit_own_space(&mut self, step: usize) {
        let Some(Note { space, .. }) = self.note.take() else { return };
        let path = format!("/spaces/{space}");
        let note = Note { space, text: format!("step {step}.") };
        self.expect(200, Method::PATCH, &path, json!({"note": note.text})).await;
        let shown = self.get(200, &path).await;
        assert!(note.is_in(&shown), "{} does not see `{}`: {shown}", self.name, note.text);
        self.note = Some(note);
    }

    async fn try_foreign_space(&mut self, id: &str) {
        let ([read, change], path) = (self.role.foreign, format!("/spaces/{id}"));
        self.get(read, &path).await;
        self.expect(change, Method::PATCH, &path, json!({"note": "checked"})).await;
        let list = self.get(200, "/spaces?fields=owner").await;
        let mut spaces = list["spaces"].as_array().unwrap().iter();
        assert_eq!(spaces.any(|space| space["owner"] != self.name), read == 200, "{list}");
    }

    async fn read_lists(&mut self) {
        for (path, status) in LISTS.into_iter().zip(self.role.lists) {
            self.get(status, path).await;
        }
    }

    async fn use_and_revoke_token(&mut self) {
        let request = json!({"name": "script", "scopes": ["account"]});
        let created = self.expect(201, Method::POST, "/me/tokens", request).await.json();
        let secret = created["secret"].as_str().map(str::to_owned);
        self.client.token = secret.clone();
        assert_eq!(self.get(200, "/me").await["name"], self.name);
        self.client.token = None;
        let path = format!("/me/tokens/{}", created["id"].as_str().unwrap());
        if self.expect(204, Method::DELETE, &path, Value::Null).await.status == 204 {
            self.client.token = secret;
            self.get(401, "/me").await;
            self.client.token = None;
        }
    }

    async fn get(&mut self, status: u16, path: &str) -> Value {
        self.expect(status, Method::GET, path, Value::Null).await.json()
    }

    /// Repeats a request until a server answers it, and checks the status.
    async fn expect(
        &mut self,
        status: u16,
        method: Method,
        path: &str,
        body: Value,
    ) -> HttpResponse {
        let mut may_be_deleted = false;
        for _ in 0..MAX_ATTEMPTS {
            self.pace.tick().await;
            let Some(response) = self.send(method.clone(), path, &body).await else {
                self.tally.lost.fetch_add(1, Relaxed);
                may_be_deleted = method == Method::DELETE;
                continue;
            };
            if response.json()["code"] == "behind" {
                self.tally.behind.fetch_add(1, Relaxed);
                continue;
            }
            assert!(
                response.status == status || (may_be_deleted && response.status == 404),
                "{} ({}): {method} {path}: expected {status}, got {}: {}",
                self.name,
                self.role.name,
                response.status,
                response.text
            );
            self.tally.answers.fetch_add(1, Relaxed);
            if !response.causality().is_empty() {
                self.seen = response.causality();
            }
            return response;
        }
        panic!("{}: no server answers {method} {path}", self.name);
    }

    /// Sends a request once. Returns `None` if no complete response of a server arrives.
    async fn send(&self, method: Method, path: &str, body: &Value) -> Option<HttpResponse> {
        let mut request = self.client.request(method, path);
        if !self.seen.is_empty() {
            request = request.header(CAUSALITY_HEADER, &self.seen);
        }
        if !body.is_null() {
            request = request.json(body);
        }
        let response = request.send().await.ok()?;
        let (status, headers) = (response.status(), response.headers().clone());
        let response = HttpResponse { status, headers, text: response.text().await.ok()? };
        let is_from_balancer = status.is_server_error() && response.json().is_null();
        (!is_from_balancer).then_some(response)
    }
}
