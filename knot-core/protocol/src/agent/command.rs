//! Commands that run in a space, with or without a terminal.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Command to run, with its environment and terminal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandSpec {
    /// Program and arguments.
    pub command: Command,
    /// Variables to add to the agent's own environment.
    pub environment: BTreeMap<String, String>,
    /// Working directory; the home directory by default.
    pub directory: Option<String>,
    /// Size of the terminal to run the command on; `None` for pipes. On a terminal, stderr is part
    /// of the output.
    pub terminal: Option<TerminalSize>,
    /// Terminal modes: operation codes and arguments of RFC 4254, section 8. Modes that are missing
    /// or unknown keep the system's value.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub modes: Vec<(u8, u32)>,
    /// Whether knot runs the command for the template, and not for a user. It then does not count as
    /// use, and ends with its first process. The output of what it leaves running goes to the log.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unattended: bool,
}

/// Program to run, and its arguments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// The user's login shell, started as at a login.
    #[default]
    Login,
    /// Command line for that shell, passed with `-c`.
    Line(String),
    /// Name or path of a program, followed by its arguments.
    Program(Vec<String>),
}

/// Size of a terminal, in character cells.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TerminalSize {
    /// Number of columns.
    pub columns: u16,
    /// Number of rows.
    pub rows: u16,
}

/// Exit status of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Exit {
    /// The command exited with this status.
    Code(i32),
    /// This signal killed the command.
    Signal(i32),
}

impl Exit {
    /// Returns the status that a shell would report: 128 plus the number of a signal.
    pub fn status(self) -> i32 {
        match self {
            Self::Code(code) => code,
            Self::Signal(signal) => 128_i32.saturating_add(signal),
        }
    }
}
