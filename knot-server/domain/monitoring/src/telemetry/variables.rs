//! OpenTelemetry's environment variables: those that knot reads itself, and warnings about the rest.

use std::collections::BTreeMap;

/// The beginnings of the names that apply with any value. The SDK reads most of them.
const HONOURED: [&str; 12] = [
    "SDK_DISABLED",
    "SERVICE_NAME",
    "RESOURCE_ATTRIBUTES",
    "TRACES_SAMPLER",
    "BSP_",
    "SPAN_ATTRIBUTE_COUNT_LIMIT",
    "SPAN_EVENT_COUNT_LIMIT",
    "SPAN_LINK_COUNT_LIMIT",
    "EXPORTER_OTLP_ENDPOINT",
    "EXPORTER_OTLP_HEADERS",
    "EXPORTER_OTLP_CERTIFICATE",
    "EXPORTER_OTLP_CLIENT_",
];

/// The variables that begin with `OTEL_`, without that prefix. An empty one counts as unset.
pub(super) struct Variables(BTreeMap<String, String>);

impl Variables {
    pub(super) fn of_process() -> Self {
        let read = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
            let value = value.to_str().map(str::trim).filter(|value| !value.is_empty())?;
            Some((name.to_str()?.strip_prefix("OTEL_")?.to_owned(), value.to_owned()))
        };
        Self(std::env::vars_os().filter_map(read).collect())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns a setting of the exporter: the one for traces, or else the general one.
    pub(super) fn exporter(&self, setting: &str) -> Option<&str> {
        let own = self.get(&format!("EXPORTER_OTLP_TRACES_{setting}"));
        own.or_else(|| self.get(&format!("EXPORTER_OTLP_{setting}")))
    }

    /// Returns the collector's URL, if traces are on.
    pub(super) fn endpoint(&self) -> Option<&str> {
        self.exporter("ENDPOINT").filter(|_| !self.is_switched_off())
    }

    fn is_switched_off(&self) -> bool {
        let is =
            |name, value: &str| self.get(name).is_some_and(|set| set.eq_ignore_ascii_case(value));
        is("SDK_DISABLED", "true") || is("TRACES_EXPORTER", "none")
    }

    /// Returns a message for each variable that has no effect. None quotes a value, which may be a secret.
    pub(super) fn warnings(&self) -> Vec<String> {
        if self.is_switched_off() {
            return Vec::new();
        }
        if self.endpoint().is_none() {
            let message = "OTEL_TRACES_EXPORTER has no effect: set OTEL_EXPORTER_OTLP_ENDPOINT too";
            return Vec::from_iter(self.get("TRACES_EXPORTER").map(|_| message.to_owned()));
        }
        let warning = |(name, value): (&String, &String)| {
            let general = name.replace("OTLP_TRACES_", "OTLP_");
            let reason = why_ignored(&general, &value.to_ascii_lowercase())?;
            Some(format!("OTEL_{name} is ignored: {reason}"))
        };
        self.0.iter().filter_map(warning).collect()
    }
}

fn why_ignored(name: &str, value: &str) -> Option<&'static str> {
    let (applies, reason) = match name {
        "EXPORTER_OTLP_PROTOCOL" => {
            (value == "http/protobuf", "knot sends http/protobuf, so use the collector's HTTP port")
        }
        "EXPORTER_OTLP_COMPRESSION" => (matches!(value, "gzip" | "none"), "expected gzip or none"),
        "EXPORTER_OTLP_TIMEOUT" => (value.parse::<u64>().is_ok(), "expected milliseconds"),
        "TRACES_EXPORTER" => (value == "otlp", "expected otlp or none"),
        "PROPAGATORS" => (
            value.split(',').any(|one| one.trim() == "tracecontext"),
            "knot reads only the header traceparent",
        ),
        _ if name.contains("METRIC") || name.contains("LOGS") => {
            (value == "none", "knot sends only traces")
        }
        _ => (HONOURED.iter().any(|start| name.starts_with(start)), "knot does not support it"),
    };
    (!applies).then_some(reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables(all: &str) -> Variables {
        let pairs = all.split(' ').filter_map(|pair| pair.split_once('='));
        Variables(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    #[test]
    fn each_variable_applies_or_gets_a_warning() {
        for (more, is_on, warnings) in [
            (
                "EXPORTER_OTLP_TRACES_HEADERS=a EXPORTER_OTLP_COMPRESSION=GZIP LOGS_EXPORTER=none",
                true,
                0,
            ),
            ("EXPORTER_OTLP_TRACES_PROTOCOL=grpc EXPORTER_OTLP_COMPRESSION=zstd", true, 2),
            ("PROPAGATORS=b3 METRICS_EXPORTER=otlp EXPORTER_OTLP_INSECURE=true", true, 3),
            ("SDK_DISABLED=TRUE EXPORTER_OTLP_PROTOCOL=grpc", false, 0),
            ("TRACES_EXPORTER=none", false, 0),
        ] {
            let set = variables(&format!("EXPORTER_OTLP_ENDPOINT=http://localhost {more}"));
            assert_eq!(
                (set.endpoint().is_some(), set.warnings().len()),
                (is_on, warnings),
                "{more}"
            );
        }
        assert_eq!(variables("TRACES_EXPORTER=otlp").warnings().len(), 1);
    }
}
