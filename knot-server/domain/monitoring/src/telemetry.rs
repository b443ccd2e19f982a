//! Logs as text or JSON, and OpenTelemetry traces.

mod collector;
mod queue;
mod spans;
mod variables;

use std::{
    env,
    io::{self, IsTerminal as _},
    path::PathBuf,
};

use opentelemetry::{KeyValue, trace::TracerProvider as _};
use opentelemetry_otlp::{ExporterBuildError, SpanExporter, WithHttpConfig as _};
use opentelemetry_sdk::{
    Resource,
    resource::{EnvResourceDetector, TelemetryResourceDetector},
    trace::SdkTracerProvider,
};
use tracing::{Level, Metadata};
use tracing_subscriber::{
    EnvFilter, Layer as _,
    filter::filter_fn,
    fmt::{
        self,
        writer::{BoxMakeWriter, WithFilter},
    },
    layer::SubscriberExt as _,
    util::SubscriberInitExt as _,
};

use self::{collector::Collector, queue::QUEUE, variables::Variables};

/// Filter of the log on stderr, such as `debug` or `knot_core=debug,info`. [default: info]
const FILTER_VARIABLE: &str = "KNOT_LOG";

pub use collector::failure;
pub use queue::log_call;
pub use spans::{HttpSpan, TRACEPARENT, query_span, send_test_span};

/// Returns the files with the CAs and with the client's certificate for the collector of traces.
pub fn certificate_files() -> [Option<PathBuf>; 2] {
    let variables = Variables::of_process();
    let is_https =
        variables.endpoint().is_some_and(|url| url.to_ascii_lowercase().starts_with("https:"));
    ["CERTIFICATE", "CLIENT_CERTIFICATE"]
        .map(|setting| variables.exporter(setting).filter(|_| is_https).map(PathBuf::from))
}

/// The form of log lines.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum LogFormat {
    /// Lines for reading
    Text,
    /// One object on each line
    Json,
}

/// Sends the remaining spans and log lines when it is dropped.
#[derive(Debug)]
pub struct Telemetry(Option<SdkTracerProvider>);

impl Telemetry {
    /// Sets up logs and traces for this process. `level` applies unless `KNOT_LOG` is set. Must be
    /// called outside a tokio runtime. A `server` has its name in its traces, and never waits for its stderr.
    ///
    /// # Errors
    /// The settings for traces are invalid.
    pub fn start(
        server: Option<&str>,
        format: LogFormat,
        level: &str,
    ) -> Result<Self, ExporterBuildError> {
        let filter = env::var(FILTER_VARIABLE).ok().and_then(|text| EnvFilter::try_new(text).ok());
        let filter = filter.unwrap_or_else(|| EnvFilter::new(level));
        // At trace level, bollard logs request bodies, which contain the keys of agents.
        // rustic logs the names of users' files, and warns about what knot reports itself.
        // automerge has a span for each column of each change, which would be formatted.
        // russh warns about each request that it does not know, such as that of `ssh … | head`.
        let exported = format!("{}=off", spans::TARGET);
        let quiet = [
            "automerge=warn",
            "bollard=info",
            "rustic_core=error",
            "russh::server::encrypted=error",
            &exported,
        ]
        .into_iter()
        .flat_map(str::parse);
        let filter = quiet.fold(filter, EnvFilter::add_directive);
        // The log of a command stays in order with what the command prints.
        let writer = match server.is_some() && queue::start() {
            true => BoxMakeWriter::new(|| &*QUEUE),
            false => BoxMakeWriter::new(io::stderr),
        };
        let writer = WithFilter::new(writer, is_logged);
        let logs = fmt::layer().with_writer(writer).log_internal_errors(false);
        let logs = match format {
            LogFormat::Text => logs.with_ansi(io::stderr().is_terminal()).boxed(),
            LogFormat::Json => logs.json().flatten_event(true).with_span_list(false).boxed(),
        };
        let variables = Variables::of_process();
        let collector = variables.endpoint().and_then(|url| Collector::new(url, &variables));
        let provider = collector.map(|collector| provider(collector, resource(server, &variables)));
        let provider = provider.transpose()?;
        let traces = provider.as_ref().map(|provider| {
            let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("knot"));
            layer.with_filter(filter_fn(spans::is_exported).with_max_level_hint(Level::INFO))
        });
        let registry = tracing_subscriber::registry();
        match traces {
            Some(traces) => registry.with(logs.with_filter(filter).and_then(traces)).init(),
            // With a filter for only one layer, even spans that it rejects would be created.
            None => registry.with(logs).with(filter).init(),
        }
        for warning in variables.warnings() {
            tracing::warn!("{warning}");
        }
        Ok(Self(provider))
    }
}

impl Drop for Telemetry {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.0.as_ref().map(SdkTracerProvider::shutdown) {
            tracing::warn!(%error, "the last traces were not sent");
        }
        QUEUE.wait_until_written();
    }
}

/// Returns whether to write an event. The exporter reports each failed batch of spans, while the server
/// logs only the start and the end of an outage.
fn is_logged(event: &Metadata<'_>) -> bool {
    event.name() != "BatchSpanProcessor.ExportError" && !event.name().starts_with("Export.Failed.")
}

fn provider(
    collector: Collector,
    resource: Resource,
) -> Result<SdkTracerProvider, ExporterBuildError> {
    let exporter = SpanExporter::builder().with_http().with_http_client(collector).build()?;
    Ok(SdkTracerProvider::builder().with_resource(resource).with_batch_exporter(exporter).build())
}

/// Describes this process. Each step overrides the earlier ones.
fn resource(server: Option<&str>, variables: &Variables) -> Resource {
    let named = |key: &'static str, value: Option<&str>| {
        value.map(|value| KeyValue::new(key, value.to_owned()))
    };
    Resource::builder_empty()
        .with_service_name("knot-server")
        .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
        .with_attributes(named("service.instance.id", server))
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_detector(Box::new(EnvResourceDetector::new()))
        .with_attributes(named("service.name", variables.get("SERVICE_NAME")))
        .build()
}
