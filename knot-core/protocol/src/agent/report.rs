//! The report of an agent about its space.

use serde::{Deserialize, Serialize};

use super::workspace::WorkspaceReport;

/// Maximum length of an excerpt, in characters.
const MAX_EXCERPT_LEN: usize = 400;
/// How many of these characters a long failure keeps from its beginning, which says what has failed.
const BEGINNING_LEN: usize = 120;

/// State of a space as its agent sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Progress of the startup script.
    pub startup: Startup,
    /// Result of the health check. `None` without a check, or before the first conclusive result.
    pub health: Option<Health>,
    /// Seconds since the space was last in use: by a connected client, through a port, or by a busy
    /// CPU.
    pub idle: u64,
    /// Current resource usage.
    pub usage: Usage,
    /// Why the main command could not start, or how it failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command_failure: Option<String>,
    /// The state of the workspace, if the space has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workspace: Option<Box<WorkspaceReport>>,
    /// Always `true`. Servers of 0.4.0 send no [queries](super::query) without it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub answers_queries: bool,
}

/// Progress of the startup script.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Startup {
    /// The script has not ended.
    #[default]
    Running,
    /// The script succeeded, or there is none.
    Done,
    /// The script failed. Contains the reason and the end of its output.
    Failed(String),
}

/// Result of a health check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// Whether the space is healthy.
    pub healthy: bool,
    /// Output of the last conclusive check.
    pub message: String,
}

/// Resource usage of a space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// CPU usage in thousandths of a core, averaged over the last seconds.
    pub millicpus: u64,
    /// Memory usage in bytes.
    pub memory: u64,
    /// Size in bytes of the files in the home directory and in volumes below it. `None` until it
    /// is measured.
    pub disk: Option<u64>,
    /// The size of the changes to the space's [`system`](super::system), if it keeps one. `disk` includes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changes: Option<u64>,
}

/// The beginning of the line in which a stopping agent logs the size of its space's files.
const DISK_LINE: &str = "\nknot-agent: bytes on disk at the stop: ";
/// Like [`DISK_LINE`], for the changes of its system.
const CHANGES_LINE: &str = "\nknot-agent: bytes of changes at the stop: ";

impl Usage {
    /// Returns the last output of an agent whose space has files of this size. Its links are closed by then.
    #[doc(hidden)]
    pub fn disk_line(bytes: u64) -> String {
        format!("{DISK_LINE}{bytes}\n")
    }

    /// Removes a [`Usage::disk_line`] from the end of a space's output, and returns its number.
    #[doc(hidden)]
    pub fn split_off_disk(output: Vec<u8>) -> (Vec<u8>, Option<u64>) {
        split_off(output, DISK_LINE.as_bytes())
    }

    /// Like [`Usage::disk_line`], for [`Usage::changes`].
    #[doc(hidden)]
    pub fn changes_line(bytes: u64) -> String {
        format!("{CHANGES_LINE}{bytes}\n")
    }

    /// Like [`Usage::split_off_disk`], for a [`Usage::changes_line`].
    #[doc(hidden)]
    pub fn split_off_changes(output: Vec<u8>) -> (Vec<u8>, Option<u64>) {
        split_off(output, CHANGES_LINE.as_bytes())
    }
}

pub(super) fn split_off(mut output: Vec<u8>, beginning: &[u8]) -> (Vec<u8>, Option<u64>) {
    let find = |output: &[u8]| {
        let at = output.windows(beginning.len()).rposition(|part| part == beginning)?;
        let rest = output.get(at + beginning.len()..)?;
        let end = rest.iter().position(|byte| *byte == b'\n')?;
        let bytes = str::from_utf8(rest.get(..end)?).ok()?.parse().ok()?;
        Some((at..=at + beginning.len() + end, bytes))
    };
    let (line, bytes) = find(&output).unzip();
    line.into_iter().for_each(|line| drop(output.drain(line)));
    (output, bytes)
}

impl Report {
    /// The beginning of `command_failure` if the command never ran. Agents of all releases write it.
    pub const NOT_STARTED: &str = "could not start: ";

    /// Truncates the messages in the report. The agent that sent it may be hostile.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        if let Startup::Failed(why) = &mut self.startup {
            *why = shorten_failure(why);
        }
        if let Some(why) = &mut self.command_failure {
            *why = shorten_failure(why);
        }
        if let Some(workspace) = &mut self.workspace {
            workspace.bound();
        }
        if let Some(health) = &mut self.health {
            health.message = excerpt(health.message.as_bytes());
        }
        self
    }
}

/// Returns the end of a program's output as one line of bounded length, without control characters.
pub fn excerpt(output: &[u8]) -> String {
    let line = one_line(&String::from_utf8_lossy(output));
    line.iter().skip(line.len().saturating_sub(MAX_EXCERPT_LEN)).collect()
}

/// Like [`excerpt`], but leaves out the middle of a long text.
fn shorten_failure(why: &str) -> String {
    let mut line = one_line(why);
    if line.len() > MAX_EXCERPT_LEN {
        line.splice(BEGINNING_LEN..=BEGINNING_LEN + line.len() - MAX_EXCERPT_LEN, ['…']);
    }
    line.into_iter().collect()
}

fn one_line(text: &str) -> Vec<char> {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    line.chars().filter(|letter| !letter.is_control()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excerpt_is_one_line_of_bounded_length() {
        assert_eq!(excerpt(b" a\n\tb\x1b[0m "), "a b[0m");
        assert_eq!(excerpt(&[b'x'; 2_000]).len(), MAX_EXCERPT_LEN);
    }

    #[test]
    fn a_long_failure_keeps_its_cause_and_its_end() {
        let why = format!("`serve` was not found in {}/bin", "/opt/é:".repeat(100));
        let startup = Startup::Failed(why.clone());
        let report = Report { startup, command_failure: Some(why), ..Report::default() }.bounded();
        let short = report.command_failure.clone().unwrap();
        assert!(short.starts_with("`serve` was not found in /opt") && short.ends_with("é:/bin"));
        assert_eq!((short.chars().count(), short.matches('…').count()), (400, 1));
        assert_eq!(report.startup, Startup::Failed(short));
        assert_eq!(report.clone().bounded(), report);
    }
}
