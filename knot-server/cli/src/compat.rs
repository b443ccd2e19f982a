//! Deprecated commands and options: those of release `0fe145f`. Help shows none of them. Also the phrases
//! that identify older servers.
//!
//! New code needs none of this. `docs/src/upgrading.md` lists the names.

mod aliases;

use clap::Subcommand;
use knot_api::{Generations, compat::STARTS, routes};
use serde_json::json;

pub use self::aliases::{Old, with_aliases};
use super::{
    client::ApiResponse, context::Context, diagnostics, failure::Failure, output::OutputFormat,
};

/// The old names of commands and options, by the current command.
pub(crate) const ALIASES: &[(&str, Old)] = &[
    ("knot", Old::Long { old: "one-server", new: "no-failover" }),
    ("knot space agent-command", Old::Command("launch")),
    ("knot space exec", Old::Long { old: "directory", new: "workdir" }),
    ("knot space exec", Old::Short { old: 'd', new: "workdir" }),
    ("knot space exec", Old::Long { old: "environment", new: "env" }),
    ("knot space exec", Old::Long { old: "terminal", new: "tty" }),
    ("knot template update", Old::Long { old: "wave", new: "batch-size" }),
    ("knot volume delete", Old::Long { old: "set-aside", new: "archived" }),
    ("knot volume keep", Old::Long { old: "no", new: "undo" }),
    ("knot volume reattach", Old::Command("adopt")),
];

/// Returns whether the refusal of a confined token is from a release before 0.2.0, which misses the token's scopes.
pub(crate) fn lacks_confined_tokens(refusal: &Failure) -> bool {
    refusal.to_string().contains("invalid scopes")
}

/// Returns whether a server does not know the path of a request. An unknown resource has the same code.
pub(crate) fn lacks_route(failure: &Failure) -> bool {
    let message = failure.to_string();
    failure.has_code("not_found")
        && ["no such path", "nothing is at "].iter().any(|phrase| message.starts_with(*phrase))
}

/// Subcommands of `knot space` that differ from their replacements in more than the name.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Deprecated: use `knot space generations`
    #[command(hide = true)]
    Starts { name: String },
    /// Removed: use `knot space give`
    #[command(hide = true)]
    Transfer { name: String, user: String },
}

/// Runs a subcommand.
pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::Starts { name } if context.output == OutputFormat::Json => {
            let listed: ApiResponse<Generations> =
                context.client()?.get(&routes::LIST_GENERATIONS.at([&name])).await?;
            context.output.show(&json!({ STARTS.old: listed.value.generations }), |_| String::new())
        }
        Command::Starts { name } => diagnostics::generations(context, &name).await,
        Command::Transfer { name, user } => Err(Failure::usage(format!(
            "cannot transfer {name}: a space changes hands only if its new owner accepts it; offer \
             it with `knot space give {name} {user}`"
        ))),
    }
}
