//! Serves repositories with `git http-backend`, which is a CGI program.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use axum::{
    Router,
    body::{Body, Bytes},
    extract::State,
    http::{HeaderMap, Method, Uri},
    response::Response,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{
    git,
    gitlab::{GitLab, without_suffix},
};
use crate::commands::with_input;

/// A request that has arrived.
#[derive(Clone, Debug)]
pub struct Request {
    /// The path, without the query.
    pub path: String,
    /// The password of its credentials.
    pub password: Option<String>,
}

/// A status and a header.
type Answer = (u16, (&'static str, String));

/// What the server does, and what it has seen.
pub(super) struct Rules {
    root: PathBuf,
    /// The token for each prefix of paths.
    pub(super) tokens: Mutex<BTreeMap<String, String>>,
    /// Fixed responses, each for a part of paths.
    pub(super) answers: Mutex<BTreeMap<String, Answer>>,
    /// The parts of paths whose requests must wait.
    pub(super) held: watch::Sender<Vec<String>>,
    pub(super) requests: Mutex<Vec<Request>>,
    /// The state of a host with the habits of GitLab.
    pub(super) gitlab: Mutex<Option<GitLab>>,
}

impl Rules {
    pub(super) fn new(root: &Path) -> Self {
        Self {
            root: root.to_owned(),
            tokens: Mutex::default(),
            answers: Mutex::default(),
            held: watch::Sender::new(Vec::new()),
            requests: Mutex::default(),
            gitlab: Mutex::default(),
        }
    }

    /// Returns the response to a request that git does not get.
    fn answer(&self, Request { path, password }: &Request) -> Option<Answer> {
        let lacks = |(prefix, token): (&String, &String)| {
            path.starts_with(prefix) && password.as_ref() != Some(token)
        };
        if self.tokens.lock().iter().any(lacks) {
            return Some((401, ("www-authenticate", "Basic realm=\"forge\"".to_owned())));
        }
        if path.starts_with("/signal/") {
            return Some((200, ("content-type", "text/plain".to_owned())));
        }
        let answers = self.answers.lock();
        answers.iter().find(|(part, _)| path.contains(*part)).map(|(_, answer)| answer.clone())
    }
}

pub(super) fn router(rules: &Arc<Rules>) -> Router {
    Router::new().fallback(serve).with_state(Arc::clone(rules))
}

async fn serve(
    State(rules): State<Arc<Rules>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let request = Request { path: uri.path().to_owned(), password: password(&headers) };
    rules.requests.lock().push(request.clone());
    let mut held = rules.held.subscribe();
    held.wait_for(|parts| !parts.iter().any(|part| request.path.contains(part))).await.ok();
    let is_gitlab = rules.gitlab.lock().is_some();
    if is_gitlab && let Some(response) = without_suffix(&uri) {
        return response;
    }
    if let Some((status, (name, value))) = rules.answer(&request) {
        return Response::builder().status(status).header(name, value).body(Body::empty()).unwrap();
    }
    let of_lfs = rules
        .gitlab
        .lock()
        .as_mut()
        .and_then(|host| host.answer(&method, uri.path(), &headers, &body));
    if let Some(response) = of_lfs {
        return response;
    }

    let mut backend = git(&rules.root);
    backend.arg("http-backend").env("GIT_PROJECT_ROOT", &rules.root).envs([
        ("GIT_HTTP_EXPORT_ALL", "1"),
        // This allows pushes.
        ("REMOTE_USER", "user"),
        ("REQUEST_METHOD", method.as_str()),
        ("PATH_INFO", uri.path()),
        ("QUERY_STRING", uri.query().unwrap_or_default()),
    ]);
    if is_gitlab {
        backend.env("GIT_CONFIG_PARAMETERS", "'uploadpack.allowFilter=true'");
    }
    for (header, variable) in [
        ("content-type", "CONTENT_TYPE"),
        ("content-encoding", "HTTP_CONTENT_ENCODING"),
        ("git-protocol", "HTTP_GIT_PROTOCOL"),
    ] {
        backend.envs(headers.get(header).map(|value| (variable, value.to_str().unwrap())));
    }
    let output = tokio::task::spawn_blocking(move || with_input(&mut backend, &body).output());
    response(output.await.unwrap().unwrap().stdout)
}

fn password(headers: &HeaderMap) -> Option<String> {
    let encoded = headers.get("authorization")?.to_str().ok()?.strip_prefix("Basic ")?;
    let decoded = String::from_utf8(STANDARD.decode(encoded).ok()?).ok()?;
    Some(decoded.split_once(':')?.1.to_owned())
}

/// Converts the output of a CGI program.
fn response(mut output: Vec<u8>) -> Response {
    let end = output.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap();
    let body = output.split_off(end + 4);
    let mut response = Response::builder();
    for header in String::from_utf8(output).unwrap().lines() {
        response = match header.split_once(": ") {
            Some(("Status", status)) => response.status(&status[..3]),
            Some((name, value)) => response.header(name, value),
            None => response,
        };
    }
    response.body(body.into()).unwrap()
}
