//! Health checks that an agent runs on its space.

use std::{fmt, ops::RangeInclusive, str::FromStr};

use serde::{Deserialize, Serialize};

/// Allowed interval between two checks, in seconds.
pub const INTERVAL_RANGE: RangeInclusive<u64> = 1..=3_600;
/// Allowed timeout of a check, in seconds.
pub const TIMEOUT_RANGE: RangeInclusive<u64> = 1..=300;
/// Allowed number of consecutive failures before a space is unhealthy.
pub const FAILURES_RANGE: RangeInclusive<u64> = 1..=100;
/// Default interval, timeout and number of consecutive failures.
const DEFAULTS: (u64, u64, u64) = (30, 5, 3);

/// Probe of a space, with its interval and thresholds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthCheck {
    /// The request or command that tests the space.
    pub probe: Probe,
    /// Seconds between two checks, within [`INTERVAL_RANGE`].
    pub interval: u64,
    /// Seconds until a check fails, within [`TIMEOUT_RANGE`].
    pub timeout: u64,
    /// Number of consecutive failures before the space is unhealthy, within [`FAILURES_RANGE`].
    pub failures: u64,
}

/// Test that succeeds or fails.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Probe {
    /// Succeeds if the port accepts a TCP connection: `tcp:5432`.
    Tcp(u16),
    /// Succeeds if a GET request returns a status below 400: `http://localhost:8080/ready`.
    Http {
        /// Whether to use TLS. Any certificate is accepted.
        tls: bool,
        /// Port.
        port: u16,
        /// Path and query, starting with a slash.
        path: String,
    },
    /// Succeeds if the command exits with status 0 in `/bin/sh`: `exec:pg_isready`.
    Exec(String),
}

/// The string is not a valid health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected tcp:PORT, http://localhost:PORT/PATH, https://localhost:PORT/PATH or exec:COMMAND"
)]
pub struct ParseProbeError;

impl HealthCheck {
    /// Creates a check. Missing values get their defaults; values out of range are clamped.
    pub fn new(
        probe: Probe,
        interval: Option<u64>,
        timeout: Option<u64>,
        failures: Option<u64>,
    ) -> Self {
        let bounded = |value: Option<u64>, default: u64, allowed: RangeInclusive<u64>| {
            value.unwrap_or(default).clamp(*allowed.start(), *allowed.end())
        };
        let (default_interval, default_timeout, default_failures) = DEFAULTS;
        Self {
            probe,
            interval: bounded(interval, default_interval, INTERVAL_RANGE),
            timeout: bounded(timeout, default_timeout, TIMEOUT_RANGE),
            failures: bounded(failures, default_failures, FAILURES_RANGE),
        }
    }
}

impl Probe {
    /// Returns whether this is a command that may contain expressions. An agent never runs such a
    /// command, but [`Launch::health_command`](super::Launch::health_command) in its place.
    pub fn has_expressions(&self) -> bool {
        matches!(self, Self::Exec(command) if command.contains("${{"))
    }
}

impl FromStr for Probe {
    type Err = ParseProbeError;

    fn from_str(text: &str) -> Result<Self, ParseProbeError> {
        let text = text.trim();
        if let Some(port) = text.strip_prefix("tcp:") {
            return Ok(Self::Tcp(number(port)?));
        }
        if let Some(command) = text.strip_prefix("exec:") {
            let command = command.trim();
            let valid = !command.is_empty() && !command.contains('\0');
            return valid.then(|| Self::Exec(command.to_owned())).ok_or(ParseProbeError);
        }
        let (tls, rest) = match (text.strip_prefix("http://"), text.strip_prefix("https://")) {
            (Some(rest), _) => (false, rest),
            (None, Some(rest)) => (true, rest),
            (None, None) => return Err(ParseProbeError),
        };
        let (authority, path) = match rest.split_at_checked(rest.find('/').unwrap_or(rest.len())) {
            Some((authority, "")) => (authority, "/"),
            Some(parts) => parts,
            None => return Err(ParseProbeError),
        };
        // A probe can only test the space itself, so any other host is rejected.
        let port = ["localhost", "127.0.0.1", "[::1]", ""].iter().find_map(|host| {
            let port = authority.strip_prefix(host)?;
            if port.is_empty() && !host.is_empty() {
                return Some(Ok(if tls { 443 } else { 80 }));
            }
            Some(number(port.strip_prefix(':')?))
        });
        let printable = path.bytes().all(|byte| byte.is_ascii_graphic());
        let port = port.filter(|_| printable).ok_or(ParseProbeError)??;
        Ok(Self::Http { tls, port, path: path.to_owned() })
    }
}

fn number(text: &str) -> Result<u16, ParseProbeError> {
    text.trim().parse().ok().filter(|port| *port > 0).ok_or(ParseProbeError)
}

impl fmt::Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(port) => write!(f, "tcp:{port}"),
            Self::Http { tls, port, path } => {
                write!(f, "http{}://localhost:{port}{path}", if *tls { "s" } else { "" })
            }
            Self::Exec(command) => write!(f, "exec:{command}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_print_in_canonical_form() {
        for (text, canonical) in [
            ("tcp:5432", "tcp:5432"),
            ("http://localhost:8080", "http://localhost:8080/"),
            ("http://:8080/ready?full=1", "http://localhost:8080/ready?full=1"),
            ("https://127.0.0.1/x", "https://localhost:443/x"),
            ("http://[::1]:81/", "http://localhost:81/"),
            ("exec: test -f /tmp/ok ", "exec:test -f /tmp/ok"),
        ] {
            let probe: Probe = text.parse().unwrap();
            assert_eq!(probe.to_string(), canonical);
            assert_eq!(canonical.parse::<Probe>().unwrap(), probe);
        }
        for text in [
            "",
            "tcp:",
            "tcp:0",
            "tcp:65536",
            "exec:",
            "ftp://localhost",
            "http://example.org/",
            "http://localhost.example.org/",
            "http://localhost:8080/a b",
            "http:///",
            "8080",
        ] {
            assert_eq!(text.parse::<Probe>(), Err(ParseProbeError), "{text}");
        }
    }

    #[test]
    fn out_of_range_values_are_clamped() {
        let check = HealthCheck::new(Probe::Tcp(1), Some(0), Some(9_999), None);
        assert_eq!((check.interval, check.timeout, check.failures), (1, 300, 3));
    }
}
