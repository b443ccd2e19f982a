//! The spans that a collector gets. They are separate from those in the log, whose fields are shorter.

use std::collections::HashMap;

use axum::http::{Request, StatusCode, Version, header};
use opentelemetry::{propagation::TextMapPropagator as _, trace::Status};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use tracing::{Level, Metadata, Span};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

use crate::outbound::quote;

/// The header that continues a trace.
pub const TRACEPARENT: &str = "traceparent";
/// The target of these spans. The log filters it out.
pub(super) const TARGET: &str = "exported_spans";
/// The methods that OpenTelemetry knows. Clients can make up any number of others.
const METHODS: [&str; 10] =
    ["CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "QUERY", "TRACE"];

/// The span of a request, by OpenTelemetry's conventions for HTTP servers.
pub struct HttpSpan(pub Span);

impl HttpSpan {
    /// Begins the span of the request `id`. `parent` is the [`TRACEPARENT`] of a trusted proxy.
    pub fn begin<B>(
        request: &Request<B>,
        id: &str,
        route: Option<&str>,
        is_https: bool,
        parent: Option<&str>,
    ) -> Self {
        let method = METHODS.into_iter().find(|known| *known == request.method().as_str());
        let name = [Some(method.unwrap_or("HTTP")), route].into_iter().flatten();
        let span = server_span(&name.collect::<Vec<_>>().join(" "), id, parent);
        if span.is_disabled() {
            return Self(span);
        }
        span.set_attribute("http.request.method", method.unwrap_or("_OTHER"));
        if method.is_none() {
            span.set_attribute("http.request.method_original", quote(request.method().as_str()));
        }
        if let Some(route) = route {
            span.set_attribute("http.route", route.to_owned());
        }
        // Real paths contain names, and those of ports can contain secrets.
        span.set_attribute("url.path", route.unwrap_or("REDACTED").to_owned());
        span.set_attribute("url.scheme", if is_https { "https" } else { "http" });
        let version = match request.version() {
            Version::HTTP_10 => "1.0",
            Version::HTTP_2 => "2",
            _ => "1.1",
        };
        span.set_attribute("network.protocol.version", version);
        if let Some(Ok(agent)) =
            request.headers().get(header::USER_AGENT).map(|agent| agent.to_str())
        {
            span.set_attribute("user_agent.original", quote(agent));
        }
        Self(span)
    }

    /// Returns the [`TRACEPARENT`] for the children of the span; an empty string if traces are off.
    pub fn as_parent(&self) -> String {
        if self.0.is_disabled() {
            return String::new();
        }
        let mut headers = HashMap::new();
        TraceContextPropagator::new().inject_context(&self.0.context(), &mut headers);
        headers.remove(TRACEPARENT).unwrap_or_default()
    }

    /// Ends the span. Only an error of the server counts as a failure.
    pub fn end(self, status: StatusCode) {
        self.0.set_attribute("http.response.status_code", i64::from(status.as_u16()));
        if status.is_server_error() {
            self.0.set_attribute("error.type", status.as_str().to_owned());
            self.0.set_status(Status::error(""));
        }
    }
}

/// Returns the span in which this server answers a peer's query for the request `id`.
pub fn query_span(id: &str, parent: &str) -> Span {
    server_span("peer query", id, Some(parent))
}

/// Sends an empty span, if traces are on.
pub fn send_test_span() {
    tracing::info_span!(target: TARGET, parent: None, "test").in_scope(|| ());
}

/// Returns whether a collector gets a span, or an event inside one.
pub(super) fn is_exported(metadata: &Metadata<'_>) -> bool {
    match metadata.is_span() {
        true => metadata.target() == TARGET,
        false => metadata.target().starts_with("knot") && *metadata.level() <= Level::INFO,
    }
}

fn server_span(name: &str, id: &str, parent: Option<&str>) -> Span {
    let span = tracing::info_span!(
        target: TARGET, parent: None, "request", otel.name = name, otel.kind = "server", knot.request.id = id
    );
    if let Some(parent) = parent {
        let headers = HashMap::from([(TRACEPARENT.to_owned(), parent.to_owned())]);
        span.set_parent(TraceContextPropagator::new().extract(&headers)).ok();
    }
    span
}
