//! Deprecated commands, options and variables: those of release `0fe145f`. Help shows none of them.

use clap::Command;
use knot_cli::compat::{Old, with_aliases};

/// The old names, by the current command.
const ALIASES: &[(&str, Old)] = &[
    ("knot-server", Old::Long { old: "http-plain", new: "http-allow-plain" }),
    ("knot-server recover", Old::Ignored("alone")),
    ("knot-server recover", Old::Long { old: "yes-others-are-gone", new: "force" }),
    ("knot-server remove", Old::Long { old: "stolen", new: "compromised" }),
    ("knot-server rotate-data-key", Old::Command("rekey")),
    ("knot-server rotate-host-key", Old::Command("renew-host-key")),
    ("knot-server rotate-key", Old::Command("renew-key")),
    ("knot-server rotate-key", Old::Long { old: "drop-old", new: "finish" }),
    ("knot-server rotate-key", Old::Long { old: "whoever-knows", new: "force" }),
    ("knot-server trust-data", Old::Command("alone")),
];

/// Adds the old names to the command line. `is_set` tells whether an environment variable is set:
/// an old variable applies only without its replacement.
pub(crate) fn with_old_names(program: Command, is_set: impl Fn(&str) -> bool) -> Command {
    const PLAIN: &str = "KNOT_HTTP_PLAIN";
    let program = with_aliases(program, ALIASES);
    if !is_set(PLAIN) || is_set("KNOT_HTTP_ALLOW_PLAIN") {
        return program;
    }
    with_aliases(program, &[("knot-server", Old::Variable { old: PLAIN, new: "http-allow-plain" })])
}

#[cfg(test)]
mod tests;
