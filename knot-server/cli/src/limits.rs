//! `knot limits`, `knot user limit` and `knot group limit`: what the spaces of one user may use
//! together.

use clap::{Args, Subcommand};

use super::client::{ApiResponse, Body};
use super::context::Context;
use super::failure::Failure;
use super::text::{Cell, Colour, clean, details, table};
use knot_api::routes::{self, Target};
use knot_api::{Limits, UserLimits};

#[derive(Debug, Args)]
pub(crate) struct OwnLimits {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show the resource usage of your spaces, and your limits (default)
    Show,
    /// Show or set the limits of all users for whom no other limit applies
    #[command(after_help = VALUES)]
    Default {
        #[command(flatten)]
        changes: Changes,
    },
}

/// Help text that explains the values of [`Changes`].
pub(crate) const VALUES: &str = "\
A user's own limit overrides those of the user's groups. Of these, the largest one applies, or else
the limit for all users. Set a limit to `unlimited` to lift it, or to '' to remove it.";

#[derive(Debug, Args)]
pub(crate) struct Changes {
    /// Number of spaces
    #[arg(long, value_name = "N")]
    spaces: Option<String>,
    /// Number of spaces that run at the same time
    #[arg(long, value_name = "N")]
    running: Option<String>,
    /// Number of CPUs for all running spaces, such as 2.5
    #[arg(long, value_name = "N")]
    cpus: Option<String>,
    /// Memory for all running spaces, such as 16g
    #[arg(long, value_name = "SIZE")]
    memory: Option<String>,
    /// Size of the files in all spaces, such as 100g
    #[arg(long, value_name = "SIZE")]
    disk: Option<String>,
}

/// Runs a subcommand; without one, shows the caller's own limits.
pub(crate) async fn run(context: &Context, own: OwnLimits) -> Result<(), Failure> {
    match own.command {
        None | Some(Command::Show) => {
            show_usage(context, context.client()?.get(&routes::GET_MY_LIMITS.at([])).await?)
        }
        Some(Command::Default { changes }) => {
            let (read, set) =
                (routes::GET_DEFAULT_LIMITS.at([]), routes::SET_DEFAULT_LIMITS.at([]));
            show_limits(context, &read, &set, changes, "No limits are set for all users\n").await
        }
    }
}

/// Shows or sets the limits of a user.
pub(crate) async fn of_user(
    context: &Context,
    name: &str,
    changes: Changes,
) -> Result<(), Failure> {
    let client = context.client()?;
    let response = match changes.into_request() {
        Some(changes) => {
            client.send(&routes::SET_USER_LIMITS.at([name]), Body::Json(&changes)).await?
        }
        None => client.get(&routes::GET_USER_LIMITS.at([name])).await?,
    };
    show_usage(context, response)
}

/// Shows or sets the limits of each member of a group.
pub(crate) async fn of_group(
    context: &Context,
    name: &str,
    changes: Changes,
) -> Result<(), Failure> {
    let none = format!("The group {} sets no limits\n", clean(name));
    let (read, set) = (routes::GET_GROUP_LIMITS.at([name]), routes::SET_GROUP_LIMITS.at([name]));
    show_limits(context, &read, &set, changes, &none).await
}

impl Changes {
    /// Returns the request that makes these changes; `None` if there are none.
    fn into_request(self) -> Option<Limits> {
        let Self { spaces, running, cpus, memory, disk } = self;
        let limits = Limits { spaces, running, cpus, memory, disk };
        Some(limits).filter(|limits| *limits != Limits::default())
    }
}

/// Prints what applies to a user.
fn show_usage(context: &Context, response: ApiResponse<UserLimits>) -> Result<(), Failure> {
    context.output.show(&response.raw, |colour| {
        let rows = response.value.usage.iter().map(|usage| {
            let excess = usage.is_exceeded().then_some(Colour::Bad);
            let used = Cell::coloured(usage.used_text(), excess);
            [usage.label().into(), used, usage.limit_text().into()]
        });
        table(["RESOURCE", "USED", "LIMIT"], rows.collect(), colour)
    })
}

/// Changes limits, if there are changes, and prints them. `none` is the output if there are none.
async fn show_limits(
    context: &Context,
    read: &Target,
    set: &Target,
    changes: Changes,
    none: &str,
) -> Result<(), Failure> {
    let client = context.client()?;
    let response: ApiResponse<Limits> = match changes.into_request() {
        Some(changes) => client.send(set, Body::Json(&changes)).await?,
        None => client.get(read).await?,
    };
    context.output.show(&response.raw, |colour| {
        let Limits { spaces, running, cpus, memory, disk } = response.value;
        let pairs = [
            ("Spaces", spaces),
            ("Running spaces", running),
            ("CPUs", cpus),
            ("Memory", memory),
            ("Disk", disk),
        ];
        let pairs = pairs.map(|(name, limit)| (name, Cell::from(limit.unwrap_or_default())));
        let text = details(pairs.into(), colour);
        if text.is_empty() { none.to_owned() } else { text }
    })
}
