//! Requests of the admin to the API of a cluster, and waits for what the servers show.

use std::{collections::BTreeSet, time::Instant};

use reqwest::{Method, RequestBuilder, StatusCode, header::HeaderMap};
use serde_json::{Value, json};

use super::TestCluster;
use crate::wait::{TIMEOUT, eventually, pause};

/// The response of a server.
#[derive(Debug)]
pub struct ApiResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub text: String,
    /// The text as JSON, or null.
    pub body: Value,
    /// The causality token of the response, or an empty string.
    pub causality_token: String,
}

impl ApiResponse {
    #[track_caller]
    pub fn ok(self) -> Value {
        assert!(self.status.is_success(), "{}: {}", self.status, self.text);
        self.body
    }

    #[track_caller]
    pub fn problem(self, code: &str) -> String {
        assert_eq!(self.body["code"], code, "{}: {}", self.status, self.body);
        self.body["detail"].as_str().unwrap().to_owned()
    }
}

impl TestCluster {
    /// Begins a request to a server's API.
    pub fn request(&self, n: usize, method: Method, to: &str) -> RequestBuilder {
        let url = format!("http://{}/api/v1{to}", self.http(n));
        self.http_client.request(method, url).bearer_auth(&self.token)
    }

    /// Sends a request. Returns `None` if the server does not respond.
    pub fn send(&self, request: RequestBuilder) -> Option<ApiResponse> {
        self.block_on(async {
            let response = request.send().await.ok()?;
            let (status, headers) = (response.status(), response.headers().clone());
            let token = headers.get("knot-causality-token");
            let causality_token = token.map_or("", |token| token.to_str().unwrap()).to_owned();
            let text = response.text().await.ok()?;
            let body = serde_json::from_str(&text).unwrap_or_default();
            Some(ApiResponse { status, headers, text, body, causality_token })
        })
    }

    /// Sends a request to a server's API. Returns `None` if the server does not respond.
    pub fn try_request(
        &self,
        n: usize,
        method: Method,
        to: &str,
        body: Option<Value>,
    ) -> Option<ApiResponse> {
        let request = self.request(n, method, to);
        self.send(if let Some(body) = body { request.json(&body) } else { request })
    }

    pub fn post(&self, n: usize, to: &str, body: Value) -> ApiResponse {
        self.try_request(n, Method::POST, to, Some(body)).expect("the server must respond")
    }

    pub fn get(&self, n: usize, to: &str) -> ApiResponse {
        self.try_request(n, Method::GET, to, None).expect("the server must respond")
    }

    /// Returns the response to a GET request as text.
    pub fn text(&self, n: usize, to: &str) -> String {
        self.get(n, to).text
    }

    /// Returns the status and the text at a URL, if its server responds.
    pub fn fetch(&self, url: &str) -> Option<(u16, String)> {
        self.send(self.http_client.get(url)).map(|got| (got.status.as_u16(), got.text))
    }

    /// Applies a template file, and returns the response.
    #[track_caller]
    pub fn apply(&self, n: usize, file: &str) -> Value {
        let request = self.request(n, Method::PUT, "/templates").body(file.to_owned());
        self.send(request.header("content-type", "application/yaml")).unwrap().ok()
    }

    /// Adds an element to the host policy.
    #[track_caller]
    pub fn allow(&self, n: usize, element: &str) {
        let route = format!("/host-policy/{}", element.replace('/', "%2F"));
        self.try_request(n, Method::PUT, &route, None).unwrap().ok();
    }

    /// Waits until every server lists all servers with a property.
    #[track_caller]
    pub fn wait_for_servers(&self, what: &str, has: impl Fn(&Value) -> bool) {
        for n in 0..self.servers.len() {
            eventually(what, || {
                self.get(n, "/servers").ok()["servers"].as_array()?.iter().all(&has).then_some(())
            });
        }
    }

    /// Waits until every server lists this platform for all servers.
    #[track_caller]
    pub fn wait_for_platform(&self, platform: &str) {
        self.wait_for_servers("all servers to offer the platform", |one| offers(one, platform));
    }

    /// Waits until `/readyz?verbose` has this status and contains a text.
    #[track_caller]
    pub fn wait_for_readiness(&self, n: usize, status: u16, text: &str) {
        let url = format!("http://{}/readyz?verbose", self.http(n));
        eventually(text, || self.fetch(&url).filter(|got| got.0 == status && got.1.contains(text)));
    }

    #[track_caller]
    pub fn wait_until_ready(&self, n: usize) {
        self.wait_for_readiness(n, 200, "ready\n");
    }

    /// Waits until `knot-server doctor` prints a text, and returns its output.
    #[track_caller]
    pub fn wait_for_doctor(&self, n: usize, text: &str) -> String {
        eventually(text, || Some(self.servers[n].doctor()).filter(|report| report.contains(text)))
    }

    /// Creates a group, as an example of a write.
    #[track_caller]
    pub fn write(&self, n: usize, name: &str) {
        self.post(n, "/groups", json!({"name": name})).ok();
    }

    /// Returns the names of all groups.
    pub fn written(&self, n: usize) -> BTreeSet<String> {
        let list = self.get(n, "/groups").ok();
        let groups = list["groups"].as_array().unwrap().iter();
        groups.map(|group| group["name"].as_str().unwrap().to_owned()).collect()
    }

    #[track_caller]
    pub fn wait_for_write(&self, n: usize, name: &str) {
        eventually(name, || self.written(n).contains(name).then_some(()));
    }

    /// Creates a space with an idempotency key.
    pub fn create_idempotent(&self, n: usize, key: &str, body: &Value) -> ApiResponse {
        let request = self.request(n, Method::POST, "/spaces").header("idempotency-key", key);
        self.send(request.json(body)).expect("the server must respond")
    }

    /// Creates a space through its home, and requests its start. Returns its id.
    #[track_caller]
    pub fn create_space(&self, name: &str, template: &str, home: usize) -> String {
        let server = &self.servers[home].name;
        let request = json!({"name": name, "template": template, "start": true, "server": server});
        self.post(home, "/spaces", request).ok()["id"].as_str().unwrap().to_owned()
    }

    /// Creates a space of the template `shell` with this home, and waits until it is running. Returns its id.
    pub fn create_running_space(&self, name: &str, home: usize) -> String {
        let id = self.create_space(name, "shell", home);
        self.wait_for(home, &id, "observed", "running");
        id
    }

    /// Returns a space as a server shows it, or null.
    pub fn space(&self, n: usize, id: &str) -> Value {
        self.try_request(n, Method::GET, &format!("/spaces/{id}"), None)
            .map(|response| response.body)
            .unwrap_or_default()
    }

    /// Waits until a server shows this value for a field of a space. Returns the space.
    #[track_caller]
    pub fn wait_for(&self, n: usize, id: &str, field: &str, expected: &str) -> Value {
        let mut last = Value::Null;
        let started = Instant::now();
        while started.elapsed() < TIMEOUT {
            last = self.space(n, id);
            if last[field] == expected {
                return last;
            }
            std::thread::park_timeout(pause(started));
        }
        panic!(
            "timed out waiting for {field} to be {expected} on {}: {last}",
            self.servers[n].name
        );
    }

    /// Waits until a server knows a space.
    pub fn wait_for_space(&self, n: usize, id: &str) {
        eventually("the server to know the space", || self.space(n, id)["id"].as_str().map(drop));
    }

    pub fn start_space(&self, n: usize, id: &str) -> ApiResponse {
        self.post(n, &format!("/spaces/{id}/start"), Value::Null)
    }

    pub fn stop_space(&self, n: usize, id: &str) -> ApiResponse {
        self.post(n, &format!("/spaces/{id}/stop"), Value::Null)
    }

    pub fn restart_space(&self, n: usize, id: &str) -> ApiResponse {
        self.post(n, &format!("/spaces/{id}/restart"), Value::Null)
    }

    pub fn delete_space(&self, n: usize, id: &str) -> ApiResponse {
        self.try_request(n, Method::DELETE, &format!("/spaces/{id}"), None)
            .expect("the server must respond")
    }
}

/// Returns whether a server, as the API lists it, offers a platform.
pub fn offers(server: &Value, platform: &str) -> bool {
    server["platforms"].as_array().is_some_and(|all| all.contains(&platform.into()))
}
