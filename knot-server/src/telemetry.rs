//! Logs as text or JSON, and OpenTelemetry traces.

use std::{
    collections::HashMap,
    env,
    io::{self, IsTerminal as _},
    net::SocketAddr,
};

use opentelemetry::{propagation::TextMapPropagator as _, trace::TracerProvider as _};
use opentelemetry_otlp::{ExporterBuildError, SpanExporter};
use opentelemetry_sdk::{Resource, propagation::TraceContextPropagator, trace::SdkTracerProvider};
use tracing::{Level, Span};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;
use tracing_subscriber::{
    EnvFilter, Layer as _, filter::Targets, fmt, layer::SubscriberExt as _,
    util::SubscriberInitExt as _,
};

/// The header that continues a trace.
pub(crate) const TRACEPARENT: &str = "traceparent";
/// The standard variables that name a collector. Either one enables traces.
const ENDPOINTS: [&str; 2] = ["OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"];

/// The form of log lines.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum LogFormat {
    /// Lines for reading
    Text,
    /// One object on each line
    Json,
}

/// Sends the remaining spans when it is dropped.
#[derive(Debug)]
pub struct Telemetry(Option<SdkTracerProvider>);

impl Telemetry {
    /// Sets up logs and traces for this process. `level` applies unless `KNOT_LOG` is set. Must be
    /// called outside a tokio runtime.
    ///
    /// # Errors
    /// The settings for traces are invalid.
    pub fn start(format: LogFormat, level: &str) -> Result<Self, ExporterBuildError> {
        // Inside a space, the variable is also the deprecated name of `KNOT_LOG_ADDRESS`.
        let filter = env::var("KNOT_LOG").ok().filter(|text| text.parse::<SocketAddr>().is_err());
        let filter = filter.and_then(|text| EnvFilter::try_new(text).ok());
        let filter = filter.unwrap_or_else(|| EnvFilter::new(level));
        // At trace level, bollard logs request bodies, which contain the keys of agents.
        // rustic logs the names of users' files, and warns about what knot reports itself.
        let quiet = ["bollard=info", "rustic_core=error"].into_iter().flat_map(str::parse);
        let filter = quiet.fold(filter, EnvFilter::add_directive);
        let logs = fmt::layer().with_writer(io::stderr).log_internal_errors(false);
        let logs = match format {
            LogFormat::Text => logs.with_ansi(io::stderr().is_terminal()).boxed(),
            LogFormat::Json => logs.json().flatten_event(true).with_span_list(false).boxed(),
        };
        let is_traced = ENDPOINTS.iter().any(|name| env::var_os(name).is_some());
        let provider = is_traced.then(provider).transpose()?;
        let traces = provider.as_ref().map(|provider| {
            let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("knot"));
            layer.with_filter(Targets::new().with_target("knot", Level::INFO))
        });
        tracing_subscriber::registry().with(logs.with_filter(filter)).with(traces).init();
        Ok(Self(provider))
    }
}

impl Drop for Telemetry {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.0.as_ref().map(SdkTracerProvider::shutdown) {
            tracing::warn!(%error, "the last traces were not sent");
        }
    }
}

fn provider() -> Result<SdkTracerProvider, ExporterBuildError> {
    let exporter = SpanExporter::builder().with_http().build()?;
    let name = env::var("OTEL_SERVICE_NAME").unwrap_or_else(|_| "knot-server".to_owned());
    let resource = Resource::builder().with_service_name(name).build();
    Ok(SdkTracerProvider::builder().with_resource(resource).with_batch_exporter(exporter).build())
}

/// Returns the [`TRACEPARENT`] for the children of a span; an empty string if traces are off.
pub(crate) fn trace_parent(span: &Span) -> String {
    let mut headers = HashMap::new();
    TraceContextPropagator::new().inject_context(&span.context(), &mut headers);
    headers.remove(TRACEPARENT).unwrap_or_default()
}

/// Makes a new span part of the trace of another process, if traces are on.
pub(crate) fn continue_trace(span: &Span, parent: &str) {
    let headers = HashMap::from([(TRACEPARENT.to_owned(), parent.to_owned())]);
    span.set_parent(TraceContextPropagator::new().extract(&headers)).ok();
}
