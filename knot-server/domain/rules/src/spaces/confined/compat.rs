//! Servers and agents of version 0.2 know no creator of a terminal. There, the name marks those of a confined token.

use knot_core::agent::{MAX_TERMINAL_NAME, TerminalCreator, TerminalInfo};

const MARK: &str = "token:";

/// Returns the name for a terminal of a confined token. Owners see it too.
pub(super) fn marked(name: &str) -> String {
    format!("{MARK} {name}").trim_end().chars().take(MAX_TERMINAL_NAME).collect()
}

/// Returns the creator of a terminal. The name decides only if the agent states none.
pub(super) fn creator(terminal: &TerminalInfo) -> TerminalCreator {
    match terminal.creator {
        TerminalCreator::Unknown if terminal.name.starts_with(MARK) => {
            TerminalCreator::ConfinedToken
        }
        stated => stated,
    }
}
