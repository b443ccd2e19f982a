//! Loads an HTTP server with `wrk`.

use std::{
    fmt::Write as _,
    process::{Command, Stdio},
    time::Duration,
};

use reqwest::Method;

use crate::BenchResult;

/// Each request replaces this in its body by a text that no other one has.
pub(super) const UNIQUE: &str = "UNIQUE";

/// Sends the `requests` in turn. `RUN` differs between runs.
const SCRIPT: &str = r#"
local sent, prepared = 0, {}
function request()
  sent = sent + 1
  local at = sent % #requests + 1
  local method, path, headers, body = unpack(requests[at])
  if body and body:find("UNIQUE", 1, true) then
    return wrk.format(method, path, headers, (body:gsub("UNIQUE", RUN .. "-" .. sent)))
  end
  prepared[at] = prepared[at] or wrk.format(method, path, headers, body)
  return prepared[at]
end
function done(summary)
  local errors = summary.errors
  local failed = errors.connect + errors.read + errors.write + errors.status + errors.timeout
  io.write(string.format("result %d %d %d\n", summary.requests, summary.duration, failed))
end
"#;

/// A request with a body in JSON, or none.
#[derive(Clone)]
pub(super) struct Request {
    pub(super) method: Method,
    pub(super) path: String,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: String,
}

impl Request {
    pub(super) fn new(method: Method, path: &str, body: String) -> Self {
        let kind = (!body.is_empty()).then(|| ("content-type", "application/json".to_owned()));
        Self { method, path: path.to_owned(), headers: kind.into_iter().collect(), body }
    }

    pub(super) fn with_header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.push((name, value.to_owned()));
        self
    }

    pub(super) fn with_token(self, token: &str) -> Self {
        self.with_header("authorization", &format!("Bearer {token}"))
    }
}

/// The result of a run in which every request has succeeded.
pub(super) struct Load {
    pub(super) requests: u64,
    duration: Duration,
}

impl Load {
    pub(super) fn rate(&self) -> f64 {
        self.requests as f64 / self.duration.as_secs_f64()
    }
}

pub(super) struct Wrk {
    seconds: u64,
}

impl Wrk {
    /// Returns `None` if `wrk` is not installed.
    pub(super) fn find(seconds: u64) -> Option<Self> {
        if Command::new("wrk").arg("--version").stdout(Stdio::null()).status().is_err() {
            println!("SKIPPED: wrk is not installed (Debian: wrk)");
            return None;
        }
        Some(Self { seconds })
    }

    /// Returns one whose loads last half as long.
    pub(super) fn halved(&self) -> Self {
        Self { seconds: self.seconds.div_ceil(2) }
    }

    /// Sends requests in turn, from a number of connections.
    pub(super) fn run(&self, url: &str, requests: &[Request], clients: usize) -> BenchResult<Load> {
        // Rust's notation of ASCII strings is also Lua's.
        let mut script = format!("RUN = \"{}\"\nrequests = {{\n", rand::random::<u32>());
        for Request { method, path, headers, body } in requests {
            let headers: String =
                headers.iter().map(|(name, value)| format!("[{name:?}]={value:?},")).collect();
            let body = if body.is_empty() { "nil".to_owned() } else { format!("{body:?}") };
            writeln!(script, "{{\"{method}\", {path:?}, {{{headers}}}, {body}}},")?;
        }
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(&file, format!("{script}}}\n{SCRIPT}"))?;
        let output = Command::new("wrk")
            .args(["--threads=1", "--timeout=60s", &format!("--connections={clients}")])
            .args([&format!("--duration={}s", self.seconds), url, "--script"])
            .arg(file.path())
            .output()?;
        let text = String::from_utf8_lossy(&output.stdout);
        let result = text.lines().find_map(|line| line.strip_prefix("result "));
        let numbers =
            result.unwrap_or_default().split(' ').filter_map(|number| number.parse().ok());
        match numbers.collect::<Vec<u64>>()[..] {
            [requests, micros, 0] if requests > 0 => {
                Ok(Load { requests, duration: Duration::from_micros(micros) })
            }
            _ => {
                Err(format!("wrk failed: {text}{}", String::from_utf8_lossy(&output.stderr)).into())
            }
        }
    }
}
