//! The habits of GitLab: the redirect to `.git`, Git LFS with a redirect to its storage, and the limit of requests.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use axum::{
    body::{Body, Bytes},
    http::{HeaderMap, Method, Uri},
    response::Response,
};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// How long a period of the limit lasts after its first refusal.
const REST_OF_PERIOD: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct GitLab {
    /// The files in Git LFS, by their ids.
    pub(super) files: BTreeMap<String, Bytes>,
    /// The number of requests for Git LFS that this period still allows; `None` for any number.
    pub(super) allowed: Option<usize>,
    period_ends: Option<Instant>,
    /// The number of responses with status 429.
    pub(super) refusals: usize,
}

/// Answers a request for a repository without `.git`, which needs no token. Only the list of refs is redirected.
pub(super) fn without_suffix(uri: &Uri) -> Option<Response> {
    if uri.path().contains(".git/") || uri.path().starts_with("/storage/") {
        return None;
    }
    Some(match uri.path().strip_suffix("/info/refs") {
        Some(path) => {
            let query = uri.query().unwrap_or_default();
            with_header(301, "location", &format!("{path}.git/info/refs?{query}"))
        }
        None => with_header(404, "content-type", "text/html"),
    })
}

impl GitLab {
    /// Stores a file, and returns its id.
    pub(super) fn store(&mut self, content: Bytes) -> String {
        let oid: String = hex::encode(Sha256::digest(&content));
        self.files.insert(oid.clone(), content);
        oid
    }

    /// Answers an authorised request, if it belongs to Git LFS.
    pub(super) fn answer(
        &mut self,
        method: &Method,
        path: &str,
        headers: &HeaderMap,
        body: &Bytes,
    ) -> Option<Response> {
        if let Some(oid) = path.strip_prefix("/storage/") {
            return Some(Response::new(self.files[oid].clone().into()));
        }
        let (repository, rest) = path.split_once(".git/")?;
        if !rest.starts_with("info/lfs/") && !rest.starts_with("gitlab-lfs/") {
            return None;
        }
        if !self.admits() {
            self.refusals += 1;
            let response = Response::builder().status(429).header("content-type", "text/plain");
            let response = response.header("retry-after", REST_OF_PERIOD.as_secs());
            return Some(response.body("Retry later\n".into()).unwrap());
        }
        Some(match rest.strip_prefix("gitlab-lfs/objects/") {
            Some(_) if method == Method::PUT => {
                self.store(body.clone());
                Response::default()
            }
            Some(oid) => with_header(302, "location", &format!("/storage/{oid}?signature=1")),
            None if rest == "info/lfs/objects/batch" => self.batch(repository, headers, body),
            None => with_header(404, "content-type", "text/html"),
        })
    }

    fn admits(&mut self) -> bool {
        if self.period_ends.take_if(|end| *end <= Instant::now()).is_some() {
            self.allowed = None;
        }
        if self.allowed == Some(0) {
            self.period_ends.get_or_insert(Instant::now() + REST_OF_PERIOD);
            return false;
        }
        self.allowed = self.allowed.map(|allowed| allowed - 1);
        true
    }

    /// Each offer repeats the request's credentials.
    fn batch(&self, repository: &str, headers: &HeaderMap, body: &[u8]) -> Response {
        let text = |name: &str| headers[name].to_str().unwrap();
        let base = format!("http://{}{repository}.git/gitlab-lfs/objects", text("host"));
        let action = |href: String| json!({"href": href, "header": {"Authorization": text("authorization")}});
        let mut batch: Value = serde_json::from_slice(body).unwrap();
        let is_upload = batch["operation"] == "upload";
        for object in batch["objects"].as_array_mut().unwrap() {
            let oid = object["oid"].as_str().unwrap().to_owned();
            let (key, value) = match (is_upload, self.files.contains_key(&oid)) {
                (true, true) => continue,
                (true, false) => {
                    let href = format!("{base}/{oid}/{}", object["size"]);
                    ("actions", json!({"upload": action(href)}))
                }
                (false, true) => ("actions", json!({"download": action(format!("{base}/{oid}"))})),
                (false, false) => ("error", json!({"code": 404, "message": "no such object"})),
            };
            object[key] = value;
        }
        let response = Response::builder().header("content-type", "application/vnd.git-lfs+json");
        response.body(json!({"objects": batch["objects"]}).to_string().into()).unwrap()
    }
}

fn with_header(status: u16, name: &str, value: &str) -> Response {
    Response::builder().status(status).header(name, value).body(Body::empty()).unwrap()
}
