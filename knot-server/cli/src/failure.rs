//! Failures of a command: a message, problem JSON (RFC 9457) for `--json`, and the exit code.

use std::fmt;
use std::io::{self, Write};

use serde_json::{Value, json};

use super::text::{clean, clean_json};
use knot_api::{Clash, Clashes, Problem, UnknownResource};

/// Exit code of a failed command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// The server refused, or the operation failed.
    Failed = 1,
    /// Wrong usage.
    Usage = 2,
    /// Not signed in, or not allowed.
    NotAllowed = 3,
    /// Not found.
    NotFound = 4,
    /// The name is taken or ambiguous, or the state of the space does not allow the operation.
    Conflict = 5,
    /// No server can be reached.
    Unreachable = 6,
    /// Timed out waiting for the outcome.
    TimedOut = 7,
    /// `exec` and `terminal`: the command could not be run, or was lost.
    CouldNotRun = 125,
    /// The reader of stdout has gone. The same status as if SIGPIPE had ended the program.
    OutputClosed = 141,
}

impl Exit {
    fn of_status(status: u16) -> Self {
        match status {
            401 | 403 => Self::NotAllowed,
            404 => Self::NotFound,
            409 => Self::Conflict,
            _ => Self::Failed,
        }
    }
}

/// Failure of a command.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    exit: Exit,
    problem: Value,
}

impl Failure {
    fn new(exit: Exit, code: &str, title: &str, detail: impl fmt::Display) -> Self {
        let problem = json!({ "type": "about:blank", "title": title, "code": code, "detail": detail.to_string() });
        Self { exit, problem }
    }

    /// Creates a failure for wrong usage.
    pub(crate) fn usage(detail: impl fmt::Display) -> Self {
        Self::new(Exit::Usage, "usage", "Wrong usage", detail)
    }

    /// Creates a failure for a missing server address or token.
    pub(crate) fn not_signed_in(detail: impl fmt::Display) -> Self {
        Self::new(Exit::NotAllowed, "unauthenticated", "Not signed in", detail)
    }

    /// Creates a failure for an error on this machine.
    pub(crate) fn local(detail: impl fmt::Display) -> Self {
        Self::new(Exit::Failed, "local", "Error on this machine", detail)
    }

    /// Creates a failure for an operation that the server accepted, but that failed.
    pub(crate) fn operation(detail: impl fmt::Display) -> Self {
        Self::new(Exit::Failed, "operation_failed", "The operation failed", detail)
    }

    /// Creates a failure for a response that is not from a knot server of this version.
    pub(crate) fn not_knot(detail: impl fmt::Display) -> Self {
        Self::new(Exit::Failed, "not_a_knot_server", "Not a knot server", detail)
    }

    /// Creates a failure for an unreachable server.
    pub(crate) fn unreachable(detail: impl fmt::Display) -> Self {
        Self::new(Exit::Unreachable, "unreachable", "Cannot reach the server", detail)
    }

    /// Creates a failure for an outcome that took too long.
    pub(crate) fn timed_out(detail: impl fmt::Display) -> Self {
        Self::new(Exit::TimedOut, "timed_out", "Timed out", detail)
    }

    /// Creates a failure for a command in a space that could not be run, or was lost.
    pub(crate) fn could_not_run(detail: impl fmt::Display) -> Self {
        Self::new(Exit::CouldNotRun, "could_not_run", "Cannot run the command", detail)
    }

    /// Creates a failure for an error while writing to stdout.
    pub(crate) fn output(error: &io::Error) -> Self {
        let exit = match error.kind() {
            io::ErrorKind::BrokenPipe => Exit::OutputClosed,
            _ => Exit::Failed,
        };
        let detail = format!("cannot write the output: {error}");
        Self::new(exit, "output", "Cannot write the output", detail)
    }

    /// Appends a hint to the message if the server returned this error code.
    #[must_use]
    pub(crate) fn with_hint(mut self, code: &str, hint: &str) -> Self {
        if self.problem.get("code").and_then(Value::as_str) == Some(code)
            && let Some(fields) = self.problem.as_object_mut()
        {
            let detail = fields.get("detail").and_then(Value::as_str).unwrap_or_default();
            let detail = format!("{}; {hint}", detail.trim_end_matches('.'));
            fields.insert("detail".to_owned(), Value::String(detail));
        }
        self
    }

    /// Replaces the advice that follows the last colon of the message.
    #[must_use]
    pub(crate) fn with_advice(mut self, advice: &str) -> Self {
        let detail = self.text("detail");
        let detail =
            format!("{}: {advice}", detail.rsplit_once(": ").map_or(detail, |both| both.0));
        if let Some(fields) = self.problem.as_object_mut() {
            fields.insert("detail".to_owned(), Value::String(detail));
        }
        self
    }

    /// Creates a failure from the server's problem JSON. Appends `hint` to its message.
    pub(crate) fn refused(problem: &Problem, raw: Value, hint: Option<&str>) -> Self {
        let (exit, mut raw) = (Exit::of_status(problem.status), raw);
        if let (Some(hint), Some(fields)) = (hint, raw.as_object_mut()) {
            // The hint replaces the server's general advice.
            let detail = problem.detail.trim_end_matches('.').trim_end_matches(": sign in again");
            fields.insert("detail".to_owned(), Value::String(format!("{detail}; {hint}")));
        }
        Self { exit, problem: raw }
    }

    /// Creates a failure as if a server had responded with this HTTP status.
    pub(crate) fn with_status(status: u16, code: &str, title: &str, detail: &str) -> Self {
        let problem = json!({ "type": "about:blank", "title": title, "status": status, "code": code, "detail": detail });
        Self { exit: Exit::of_status(status), problem }
    }

    /// Returns the same failure with exit code 125, as `exec` and `terminal` must.
    pub(crate) fn into_could_not_run(mut self) -> Self {
        if self.exit != Exit::OutputClosed {
            self.exit = Exit::CouldNotRun;
        }
        self
    }

    /// Returns the exit code.
    pub(crate) fn exit(&self) -> Exit {
        self.exit
    }

    /// Returns the error code.
    pub(crate) fn code(&self) -> &str {
        self.text("code")
    }

    /// Whether the failure has this error code.
    pub(crate) fn has_code(&self, code: &str) -> bool {
        self.problem.get("code").and_then(Value::as_str) == Some(code)
    }

    /// Returns the fields that another user has changed too, if the server refused an edit.
    pub(crate) fn clashes(&self) -> Vec<Clash> {
        let clashes = serde_json::from_value(self.problem.clone());
        clashes.map(|Clashes { clashes }| clashes).unwrap_or_default()
    }

    /// Returns the resource that the server has not found, if it names one.
    pub(crate) fn unknown_resource(&self) -> Option<UnknownResource> {
        serde_json::from_value(self.problem.clone()).ok()
    }

    /// Whether the same request may succeed later.
    pub(crate) fn is_transient(&self) -> bool {
        let status = self.problem.get("status").and_then(Value::as_u64);
        self.exit == Exit::Unreachable
            || status.is_some_and(|status| status >= 500 || status == 429)
    }

    /// Prints the failure to stderr, unless the reader of stdout has gone.
    pub(crate) fn report(&self, json: bool) {
        if self.exit == Exit::OutputClosed {
            return;
        }
        let mut lines = format!("knot: {self}\n");
        if json {
            lines.push_str(&clean_json(&self.problem.to_string()));
            lines.push('\n');
        }
        // If stderr is closed, nobody can learn of it.
        let _ = io::stderr().write_all(lines.as_bytes());
    }

    fn text(&self, field: &str) -> &str {
        self.problem.get(field).and_then(Value::as_str).unwrap_or_default()
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let detail = self.text("detail");
        f.write_str(&clean(if detail.is_empty() { self.text("title") } else { detail }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(status: u16) -> (Problem, Value) {
        let raw = json!({"type": "about:blank", "title": "No", "status": status, "code": "no", "detail": "no\u{1b}[2J way."});
        (serde_json::from_value(raw.clone()).unwrap(), raw)
    }

    #[test]
    fn http_statuses_map_to_exit_codes() {
        for (status, exit) in [
            (400, Exit::Failed),
            (401, Exit::NotAllowed),
            (403, Exit::NotAllowed),
            (404, Exit::NotFound),
            (409, Exit::Conflict),
            (500, Exit::Failed),
        ] {
            let (problem, raw) = problem(status);
            assert_eq!(Failure::refused(&problem, raw, None).exit(), exit, "{status}");
        }
    }

    #[test]
    fn hints_are_appended_and_escape_sequences_are_removed() {
        let (problem, raw) = problem(401);
        let failure = Failure::refused(&problem, raw, Some("sign in"));
        assert_eq!(failure.to_string(), "no [2J way; sign in");
    }
}
