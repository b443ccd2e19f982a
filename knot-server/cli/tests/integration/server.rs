//! A server for tests that implements the API, with a script for its only space, `dev`.

use std::collections::VecDeque;
use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::middleware::{self, Next};
use axum::response::sse::{Event, Sse};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use futures_util::{Stream, StreamExt};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::watch;

use super::TOKEN;
use super::accounts::{self, anna, group};

/// States of the space `dev`. It begins in the first one. A POST or DELETE moves it to the second,
/// and each event to the next.
#[derive(Default)]
pub(crate) struct Script {
    states: VecDeque<Value>,
    /// Whether the space is deleted after its last state.
    pub(crate) ends_deleted: bool,
    /// Number of events after which a connection is closed; `None` for no limit.
    pub(crate) events_for_each_connection: Option<usize>,
}

impl Script {
    pub(crate) fn states(states: &[Value]) -> Self {
        Self { states: states.iter().cloned().collect(), ..Self::default() }
    }

    fn current(&self) -> Value {
        self.states.front().cloned().unwrap_or_else(|| space("running", "running", "1.1"))
    }

    fn advance(&mut self) -> Option<Value> {
        if self.states.len() < 2 {
            return None;
        }
        self.states.pop_front();
        self.states.front().cloned()
    }
}

pub(crate) fn space(desired: &str, observed: &str, generation: &str) -> Value {
    json!({
        "id": "11", "name": "dev", "owner": "anna", "owner_id": "22", "template": "rust", "template_id": "33",
        "desired": desired, "observed": observed, "cause": null, "since": "2026-11-22T14:39:05Z",
        "generation": generation, "config_hash": "abc123", "driver": "docker", "home": "alpha", "home_id": "44",
        "home_reachable": true, "update_available": true, "created": "2026-11-20T10:00:00Z", "later_field": 1,
        "conflicts": [{"field": "memory", "values": [{"value": 1, "author": "anna", "time": "2026-11-22T14:00:00Z"}]}],
    })
}

#[derive(Default)]
struct ServerState {
    script: Script,
    /// The user's password.
    password: String,
    /// The only valid API token.
    token: String,
    template: String,
    requests: Vec<String>,
    causality: Vec<Option<String>>,
    /// URLs of the other servers that it reports.
    others: Vec<String>,
    /// Number of times that the space was read.
    reads: watch::Sender<u64>,
}

type SharedState = Arc<Mutex<ServerState>>;

/// A running server, and an empty config directory for its user.
pub(crate) struct TestServer {
    pub(crate) address: String,
    pub(crate) config: TempDir,
    state: SharedState,
    _runtime: tokio::runtime::Runtime,
}

impl TestServer {
    pub(crate) fn start(script: Script) -> Self {
        Self::with_routes(script, Router::new())
    }

    /// Starts a server with further routes.
    pub(crate) fn with_routes(script: Script, further: Router) -> Self {
        let state: SharedState = Arc::new(Mutex::new(ServerState {
            script,
            password: "pass word".to_owned(),
            token: TOKEN.to_owned(),
            ..ServerState::default()
        }));
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let routes = routes(state.clone()).merge(further);
        runtime.spawn(async move { axum::serve(listener, routes).await });
        Self { address, config: tempfile::tempdir().unwrap(), state, _runtime: runtime }
    }

    /// Returns all requests with a valid token, without the path's prefix.
    pub(crate) fn requests(&self) -> Vec<String> {
        self.state.lock().requests.clone()
    }

    /// Lets the server report other servers of its cluster, with these URLs.
    pub(crate) fn report_servers(&self, urls: &[String]) {
        self.state.lock().others = urls.to_vec();
    }

    /// Returns the causality tokens of all requests.
    pub(crate) fn causality_tokens(&self) -> Vec<Option<String>> {
        self.state.lock().causality.clone()
    }
}

fn routes(state: SharedState) -> Router {
    let api = Router::new()
        .route("/sign-in", post(sign_in))
        .route("/me", get(async || Json(anna())))
        .route("/me/password", post(change_password))
        .route("/templates", put(apply).get(async || Json(json!({ "templates": [template()] }))))
        .route("/templates/{name}", get(async || Json(template())))
        .route("/templates/{name}/file", get(template_file))
        .route("/spaces", post(create).get(list))
        .route("/spaces/{name}", get(show).delete(delete))
        .route("/spaces/{name}/{action}", post(act))
        .route("/spaces/{name}/ports", get(async || Json(ports())))
        .route("/spaces/{name}/logs", get(super::logs::serve))
        .route("/spaces/{name}/lasting/exec", get(super::exec::serve))
        .route("/spaces/{name}/services/db/exec", get(super::exec::serve_service))
        .route("/spaces/{name}/lasting/files", get(refuse_confined_token))
        .route("/spaces/{name}/terminals", get(async || Json(super::terminal::list())))
        .route(
            "/spaces/{name}/terminals/{id}",
            get(super::terminal::serve).delete(async || StatusCode::NO_CONTENT),
        )
        .route("/volumes", get(async || Json(volumes())))
        .route("/templates/{name}/diff", get(async || Json(difference())))
        .route("/variables/{name}", put(set_variable))
        .route("/groups/{group}/members/{user}", put(async || Json(group())))
        .route("/servers", get(servers))
        .route("/events", get(events))
        .merge(accounts::routes())
        .layer(middleware::from_fn_with_state(state.clone(), authenticate));
    Router::new().route("/livez", get("live\n")).nest("/api/v1", api).with_state(state)
}

pub(crate) fn problem(status: StatusCode, code: &str, detail: &str) -> Response {
    let title = status.canonical_reason();
    let body = json!({ "type": "about:blank", "title": title, "status": status.as_u16(), "code": code, "detail": detail });
    (status, [(header::CONTENT_TYPE, "application/problem+json")], body.to_string()).into_response()
}

/// Responds as to a confined token, which has only the plain route for files.
async fn refuse_confined_token() -> Response {
    problem(StatusCode::FORBIDDEN, "forbidden", "a confined token may not use this route")
}

async fn authenticate(
    State(state): State<SharedState>,
    headers: HeaderMap,
    request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path().to_owned();
    let token = format!("Bearer {}", state.lock().token);
    let authorized = headers.get("authorization").is_some_and(|value| value == &token);
    if !authorized && path != "/sign-in" {
        return problem(StatusCode::UNAUTHORIZED, "unauthenticated", "the token is not valid");
    }
    let number = {
        let state = &mut *state.lock();
        state.requests.push(format!("{} {path}", request.method()));
        state.causality.push(
            headers.get("knot-causality-token").map(|value| value.to_str().unwrap().to_owned()),
        );
        state.causality.len()
    };
    let mut response = next.run(request).await;
    response.headers_mut().insert("date", "Sun, 22 Nov 2026 14:42:05 GMT".parse().unwrap());
    response
        .headers_mut()
        .insert("knot-causality-token", format!("seen-{number}").parse().unwrap());
    response
}

async fn sign_in(State(state): State<SharedState>, Json(body): Json<Value>) -> Response {
    let state = state.lock();
    if body["password"] != state.password {
        return problem(
            StatusCode::UNAUTHORIZED,
            "wrong_password",
            "the name or the password is wrong",
        );
    }
    assert!(body["token_name"].as_str().unwrap().starts_with("knot on "));
    Json(json!({ "user": anna(), "token": state.token })).into_response()
}

/// Changes the password, which makes the API token invalid. A sign-in returns the next one.
async fn change_password(State(state): State<SharedState>, Json(body): Json<Value>) -> StatusCode {
    let mut state = state.lock();
    assert_eq!(body["current"], state.password);
    state.password = body["new"].as_str().unwrap().to_owned();
    state.token = "new-token".to_owned();
    StatusCode::NO_CONTENT
}

fn template() -> Value {
    json!({
        "id": "33", "name": "rust", "description": "Rust and an editor", "platform": "docker", "image": "rust:1.95",
        "command": ["/bin/sh", "-c", "sleep 1"], "environment": {"A": "b c"}, "volumes": {"home": "/home"}, "everybody": true,
        "network": null, "memory": 1_610_612_736, "cpus": 1.5, "config_hash": "abc123", "heads": ["abc123"], "conflicts": [],
    })
}

fn difference() -> Value {
    json!({ "from": ["ab"], "to": ["cd"], "fields": [
        { "field": "image", "from": "rust:1", "to": "rust:2", "text": null },
        { "field": "startup_script", "from": "a\n", "to": "b\n", "text": "@@ -1,1 +1,1 @@\n-a\n+b\n" },
    ] })
}

/// Sets a variable. Accepts only one particular secret.
async fn set_variable(Json(body): Json<Value>) -> Response {
    assert_eq!(body, json!({ "value": "hunter2", "secret": true, "zones": ["eu"] }));
    Json(json!({
        "id": "66", "name": "key", "description": "", "zones": ["eu"], "secret": true, "value": null, "conflicts": [],
    }))
    .into_response()
}

fn volumes() -> Value {
    json!({ "volumes": [{
        "id": "55", "name": "home", "space": "dev", "space_id": "11", "path": "/home", "platform": "docker",
        "state": "present", "engine_id": "knot-55", "server": "alpha",
    }, {
        "id": "55", "name": "home", "space": "dev", "space_id": "11", "path": "/home", "platform": "docker",
        "state": "archived", "engine_id": "knot-54", "server": "alpha", "cause": "another took its place",
    }] })
}

fn ports() -> Value {
    json!({ "editor_url": "https://0--dev--anna.example/",
        "any_port": true, "any_url": "https://PORT--dev--anna.example/", "ports": [{
        "number": 8080, "name": "web", "protocol": "http", "access": "public",
        "url": "https://8080--dev--anna.example/",
    }] })
}

async fn servers(State(state): State<SharedState>) -> Json<Value> {
    let mut servers = json!({ "servers": [
        { "id": "44", "name": "alpha", "zone": "north", "quic": "10.0.0.1:7000", "http": "https://alpha.example",
          "state": "live", "is_self": true, "platforms": ["docker", "local"] },
        { "id": "45", "name": "beta", "zone": null, "quic": "10.0.0.2:7000", "http": null,
          "state": "unreachable", "is_self": false, "platforms": [] },
    ] });
    let others = state.lock().others.clone();
    servers["servers"].as_array_mut().unwrap().extend(others.into_iter().map(|url| {
        json!({
            "id": url, "name": "other", "zone": null, "quic": null, "http": url, "state": "live",
            "is_self": false, "platforms": [],
        })
    }));
    Json(servers)
}

async fn apply(State(state): State<SharedState>, body: String) -> Json<Value> {
    state.lock().template = body;
    Json(json!({ "template": template(), "outcome": "created" }))
}

async fn template_file(State(state): State<SharedState>) -> String {
    state.lock().template.clone()
}

async fn create(State(state): State<SharedState>, Json(body): Json<Value>) -> Response {
    if body["name"] == "taken" {
        return problem(
            StatusCode::CONFLICT,
            "name_taken",
            "the name taken is in use: choose another one",
        );
    }
    (StatusCode::CREATED, Json(state.lock().script.current())).into_response()
}

async fn list(State(state): State<SharedState>) -> Json<Value> {
    Json(json!({ "spaces": [state.lock().script.current()] }))
}

async fn show(State(state): State<SharedState>, Path(name): Path<String>) -> Response {
    let not_found = StatusCode::NOT_FOUND;
    state.lock().reads.send_modify(|reads| *reads += 1);
    match name.as_str() {
        "dev" | "11" => Json(state.lock().script.current()).into_response(),
        "stopped" => Json(space("stopped", "stopped", "1.2")).into_response(),
        "twice" => {
            problem(StatusCode::CONFLICT, "ambiguous", "two spaces are called twice: use the id")
        }
        "broken" => {
            problem(StatusCode::INTERNAL_SERVER_ERROR, "store", "the database is full: make room")
        }
        "page" => (not_found, Html("<h1>Not here</h1>")).into_response(),
        "gateway" => (StatusCode::BAD_GATEWAY, Html("<h1>Bad gateway</h1>")).into_response(),
        "moved" => Redirect::permanent("https://other.example/").into_response(),
        _ => problem(
            not_found,
            "not_found",
            &format!("no space is called {name}: see `knot space ls`"),
        ),
    }
}

async fn act(
    State(state): State<SharedState>,
    Path((_, action)): Path<(String, String)>,
    uri: Uri,
) -> Response {
    assert!(["start", "stop", "restart"].contains(&action.as_str()));
    if uri.query() == Some("connecting=true") {
        let detail = "connections do not start the space stopped: start it";
        return problem(StatusCode::CONFLICT, "not_running", detail);
    }
    let script = &mut state.lock().script;
    script.advance();
    Json(script.current()).into_response()
}

async fn delete(State(state): State<SharedState>) -> StatusCode {
    state.lock().script.advance();
    StatusCode::NO_CONTENT
}

/// Sends one state per event, beginning once the client has read the space. Then it sends nothing
/// more, or the deletion.
async fn events(State(state): State<SharedState>) -> Sse<impl Stream<Item = Result<Event, !>>> {
    let limit = state.lock().script.events_for_each_connection;
    let reads = state.lock().reads.subscribe();
    let states = futures_util::stream::unfold(false, move |over| {
        let (state, mut reads) = (state.clone(), reads.clone());
        async move {
            reads.changed().await.unwrap();
            let (next, ends_deleted) = {
                let script = &mut state.lock().script;
                (script.advance(), script.ends_deleted)
            };
            let is_last = next.is_none();
            let event = match next {
                Some(state) => Event::default().event("space").json_data(state).unwrap(),
                None if ends_deleted && !over => Event::default()
                    .event("space-deleted")
                    .json_data(json!({ "id": "11" }))
                    .unwrap(),
                None => std::future::pending().await,
            };
            Some((Ok(event), is_last))
        }
    });
    Sse::new(states.take(limit.unwrap_or(usize::MAX)))
}
