//! The responses to git that the gate and the relay share.

use bytes::Bytes;
use hyper::{
    Response, StatusCode,
    body::Incoming,
    header::{CONTENT_TYPE, HeaderMap, HeaderValue, RETRY_AFTER},
};
use reqwest::Body;
use serde_json::json;

use super::{
    access::Access,
    host::{Cause, Hosts, Refusal, send, with_body},
    lfs,
    route::UPLOAD_PACK,
};

/// Maximum size of a connection's buffer in each direction, and of the head of a request, in bytes.
pub(super) const MAX_BUFFER: usize = 128 << 10;

/// Passes on the request for the refs of a repository.
pub(super) async fn list_refs(
    hosts: &Hosts,
    access: &Access,
    service: &str,
    headers: &HeaderMap,
) -> Result<Response<Body>, Refusal> {
    let refs = hosts.refs(access, service, options(headers)).await?;
    Ok(response(&format!("application/x-{service}-advertisement"), refs.into()))
}

/// Passes on one request of a fetch.
pub(super) async fn fetch(
    hosts: &Hosts,
    access: &Access,
    headers: &HeaderMap,
    body: Incoming,
) -> Result<Response<Body>, Refusal> {
    let kind = "application/x-git-upload-pack-result";
    let outer = hosts.post(access, UPLOAD_PACK).await?.headers(options(headers));
    Ok(response(kind, send(with_body(outer, Bytes::new(), body), kind).await?.into()))
}

/// Returns the only headers that a space chooses. A push has none: the host must read the same bytes as the gate.
fn options(headers: &HeaderMap) -> HeaderMap {
    let mut options = HeaderMap::new();
    for (name, value) in [("git-protocol", "version=2"), ("content-encoding", "gzip")] {
        if headers.get(name).is_some_and(|sent| sent == value) {
            options.insert(name, HeaderValue::from_static(value));
        }
    }
    options
}

pub(super) fn refuse(Refusal(cause, why): Refusal, is_lfs: bool) -> Response<Body> {
    let message = format!("knot: {why}");
    let mut refusal = match is_lfs {
        true => response(lfs::JSON, json!({"message": message}).to_string().into()),
        false => response("text/plain; charset=utf-8", (message + "\n").into()),
    };
    *refusal.status_mut() = match cause {
        Cause::Denied => StatusCode::FORBIDDEN,
        Cause::Unsupported => StatusCode::NOT_FOUND,
        Cause::Limited(_) => StatusCode::TOO_MANY_REQUESTS,
        Cause::Failed => StatusCode::BAD_GATEWAY,
    };
    if let Cause::Limited(Some(wait)) = cause {
        refusal.headers_mut().insert(RETRY_AFTER, wait);
    }
    refusal
}

pub(super) fn response(kind: &str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    if let Ok(kind) = HeaderValue::from_str(kind) {
        response.headers_mut().insert(CONTENT_TYPE, kind);
    }
    response
}
