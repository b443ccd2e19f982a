//! Output to stdout: text for users, JSON for programs. Terminals and pipes get the same words.

use std::io::{self, IsTerminal, Write};

use serde_json::Value;

use super::failure::Failure;
use super::text::clean_json;

/// Format of a command's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutputFormat {
    /// JSON as the server sent it, for programs.
    Json,
    /// Tables and messages, for users.
    Text {
        /// Whether to use colours.
        colour: bool,
    },
}

impl OutputFormat {
    /// Returns the format for stdout. Uses colours only on a terminal that supports them, and if
    /// `NO_COLOR` is not set.
    pub(crate) fn detect(json: bool) -> Self {
        if json {
            return Self::Json;
        }
        let is_dumb = std::env::var_os("TERM").is_none_or(|term| term == "dumb");
        let no_colour = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        Self::Text { colour: io::stdout().is_terminal() && !is_dumb && !no_colour }
    }

    /// Prints a result, either `json` or the text that `text` returns. `text` receives whether to
    /// use colours.
    pub(crate) fn show(
        self,
        json: &Value,
        text: impl FnOnce(bool) -> String,
    ) -> Result<(), Failure> {
        match self {
            Self::Json => print(&clean_json(&format!("{json:#}\n"))),
            Self::Text { colour } => print(&text(colour)),
        }
    }
}

/// Writes text to stdout.
pub(crate) fn print(text: &str) -> Result<(), Failure> {
    print_bytes(text.as_bytes())
}

/// Writes bytes to stdout.
pub(crate) fn print_bytes(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    out.write_all(bytes).and_then(|()| out.flush()).map_err(|error| Failure::output(&error))
}
