//! Gives each request an id and a tracing span, and counts it. The id is also in the response.

use std::{net::SocketAddr, time::Duration};

use axum::{
    extract::{ConnectInfo, MatchedPath, Request},
    http::HeaderName,
    response::Response,
};
use knot_core::{clock::Timestamp, net::Origin};
use knot_server_monitoring::{
    metrics::METRICS,
    telemetry::{HttpSpan, TRACEPARENT},
};
use knot_server_state::{app::App, problem::Code};
use tokio::time::Instant;
use tracing::{Instrument as _, Level, Span, field::Empty};
use uuid::Builder;

use crate::steps::Next;

/// The header with the request's id, which users can report to an operator.
const REQUEST_ID: HeaderName = HeaderName::from_static("knot-request-id");
/// Maximum length of an id from a load balancer.
const MAX_ID_LEN: usize = 64;

/// Runs a request in a span, and logs its status and duration. Logs the route instead of the path,
/// since paths can contain names.
pub async fn trace(app: &App, request: Request, next: impl Next) -> Response {
    let id = from_proxy(app, &request, "x-request-id").filter(|id| is_valid(id));
    let id = id.map_or_else(new_id, str::to_owned);
    let route = request.extensions().get::<MatchedPath>().cloned();
    let route = route.as_ref().map(MatchedPath::as_str);
    let traced =
        HttpSpan::begin(&request, &id, route, app.https, from_proxy(app, &request, TRACEPARENT));
    let route = route.unwrap_or("-");
    let span =
        tracing::info_span!("request", id, method = %request.method(), route, status = Empty);
    let (origin, began) =
        (Origin { request: id.clone(), trace: traced.as_parent() }, Instant::now());
    let handled = std::pin::pin!(next.run(request));
    let handled = origin.scope(handled).instrument(span.clone());
    let mut response = handled.instrument(traced.0.clone()).await;
    traced.end(response.status());
    count(&span, route, &response, began.elapsed());
    if let Ok(id) = id.parse() {
        response.headers_mut().insert(REQUEST_ID, id);
    }
    response
}

/// Returns a UUID of version 7. `Uuid::now_v7` would need a system call.
fn new_id() -> String {
    let id =
        Builder::from_unix_timestamp_millis(Timestamp::now().0.unsigned_abs(), &rand::random());
    id.into_uuid().simple().to_string()
}

/// Returns a header if a trusted proxy has sent the request. Other clients could forge log entries.
fn from_proxy<'a>(app: &App, request: &'a Request, name: &str) -> Option<&'a str> {
    let ConnectInfo(peer) = request.extensions().get::<ConnectInfo<SocketAddr>>()?;
    app.trusted_proxies.iter().find(|proxy| proxy.contains(peer.ip()))?;
    request.headers().get(name)?.to_str().ok()
}

fn is_valid(id: &str) -> bool {
    (1..=MAX_ID_LEN).contains(&id.len())
        && id.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
}

fn count(span: &Span, route: &str, response: &Response, took: Duration) {
    let (status, code) = (response.status(), response.extensions().get::<Code>());
    METRICS.http_requests.add([route, status.as_str()], 1);
    METRICS.http_request_duration_seconds.observe([route], took);
    if code == Some(&Code::Behind) {
        METRICS.http_behind.add([], 1);
    }
    // The cause of a 503 lasts for many requests, and is logged where it begins.
    let is_fault = status.is_server_error() && status != 503;
    if !is_fault && !tracing::enabled!(Level::DEBUG) {
        return;
    }
    let _entered = span.record("status", status.as_u16()).enter();
    if is_fault {
        tracing::warn!(millis = took.as_millis(), "request completed");
    } else {
        tracing::debug!(millis = took.as_millis(), "request completed");
    }
}
