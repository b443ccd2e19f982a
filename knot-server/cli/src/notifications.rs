//! `knot channel` and `knot notify`: manage the receivers of alarms, and send messages to all users.

use clap::{Args, Subcommand};
use serde_json::json;

use super::client::{ApiResponse, Body, EMPTY};
use super::context::Context;
use super::failure::Failure;
use super::input;
use super::progress::Progress;
use super::text::{clean, table};
use knot_api::{Channel, ChannelTarget, Channels, Deliveries, SetChannel, WebhookFormat, routes};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the channels
    #[command(visible_alias = "list")]
    Ls,
    /// Add a channel, or replace its settings
    Set {
        /// Name of the channel
        name: String,
        #[command(flatten)]
        target: Target,
        /// Time that a problem or its end must last before the channel learns of it [default: 60]
        #[arg(long, value_name = "SECONDS", value_parser = input::parse_seconds)]
        delay: Option<u32>,
    },
    /// Send a test message to a channel
    Test {
        /// Name of the channel
        name: String,
    },
    /// Delete a channel
    #[command(visible_alias = "rm")]
    Delete {
        /// Name of the channel
        name: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Target {
    /// Kind of the channel
    #[arg(ignore_case = true)]
    kind: Kind,
    #[command(flatten)]
    url: Address,
    /// For email: address of the sender
    #[arg(long, value_name = "ADDRESS", required_if_eq("kind", "email"))]
    from: Option<String>,
    /// For email: address of a recipient (repeatable)
    #[arg(long, value_name = "ADDRESS", required_if_eq("kind", "email"))]
    to: Vec<String>,
    /// For webhook: format of the messages [default: chosen by the URL's host]
    #[arg(long, ignore_case = true)]
    format: Option<Format>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Format {
    /// The text and each alarm, for programs
    Knot,
    /// Only the text, for Slack
    Slack,
    /// A card, for a workflow of Microsoft Teams
    Teams,
    /// Only the text, for Google Chat
    GoogleChat,
}

impl From<Format> for WebhookFormat {
    fn from(format: Format) -> Self {
        match format {
            Format::Knot => Self::Knot,
            Format::Slack => Self::Slack,
            Format::Teams => Self::Teams,
            Format::GoogleChat => Self::GoogleChat,
        }
    }
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Kind {
    /// Post each message as JSON
    Webhook,
    /// Send each message through a mail server, such as smtps://USER:PASSWORD@HOST
    Email,
    /// Request a URL after each successful backup, so that an outside service notices silence
    Heartbeat,
}

#[derive(Debug, Args)]
pub(crate) struct Address {
    /// URL of the receiver; - reads stdin
    #[arg(value_name = "URL")]
    address: String,
}

impl Address {
    fn read(self) -> Result<String, Failure> {
        if self.address != "-" {
            return Ok(self.address);
        }
        input::read_line("URL")
    }
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct Notify {
    /// Message of one line; the sign-in page shows it too
    message: Option<String>,
    /// Remove the message from the pages
    #[arg(long)]
    clear: bool,
}

/// Runs a subcommand of `knot channel`.
pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    let client = context.client()?;
    match command {
        Command::Ls => list(context).await,
        Command::Set { name, target, delay } => set(context, &name, target, delay).await,
        Command::Test { name } => {
            deliver(context, "", client.send(&routes::TEST_CHANNEL.at([&name]), EMPTY)).await
        }
        Command::Delete { name } => {
            client.delete(&routes::DELETE_CHANNEL.at([&name])).await?;
            let result = json!({ "channel": name, "state": "gone" });
            context.output.show(&result, |_| format!("Deleted channel {}\n", clean(&name)))
        }
    }
}

/// Runs `knot notify`.
pub(crate) async fn notify(context: &Context, notify: Notify) -> Result<(), Failure> {
    let client = context.client()?;
    let Some(message) = notify.message else {
        client.delete(&routes::CLEAR_BANNER.at([])).await?;
        return context
            .output
            .show(&json!({ "state": "gone" }), |_| "Cleared the banner\n".to_owned());
    };
    let request = knot_api::Notify { message };
    let shown = "All pages show the message until you run `knot notify --clear`\n";
    deliver(context, shown, client.send(&routes::NOTIFY.at([]), Body::Json(&request))).await
}

async fn set(
    context: &Context,
    name: &str,
    target: Target,
    delay: Option<u32>,
) -> Result<(), Failure> {
    let (url, from) = (target.url.read()?, target.from.unwrap_or_default());
    let format = target.format.map(WebhookFormat::from);
    let target = match target.kind {
        Kind::Webhook => ChannelTarget::Webhook { url },
        Kind::Email => ChannelTarget::Email { url, from, to: target.to },
        Kind::Heartbeat => ChannelTarget::Heartbeat { url },
    };
    let request = SetChannel { target, delay, format };
    let response: ApiResponse<Channel> =
        context.client()?.send(&routes::SET_CHANNEL.at([name]), Body::Json(&request)).await?;
    let name = clean(name);
    context.output.show(&response.raw, |_| {
        format!("Saved channel {name}; try it with `knot channel test {name}`\n")
    })
}

async fn list(context: &Context) -> Result<(), Failure> {
    let response: ApiResponse<Channels> =
        context.client()?.get(&routes::LIST_CHANNELS.at([])).await?;
    context.output.show(&response.raw, |colour| {
        if response.value.channels.is_empty() {
            return "No channel receives alarms; see `knot channel set --help`\n".to_owned();
        }
        let rows = response.value.channels.into_iter().map(|channel| {
            let Channel { name, kind, to, delay, format } = channel;
            let kind = match format {
                None | Some(WebhookFormat::Knot) => kind,
                Some(WebhookFormat::Slack) => kind + " (slack)",
                Some(WebhookFormat::Teams) => kind + " (teams)",
                Some(WebhookFormat::GoogleChat) => kind + " (google-chat)",
            };
            [name.into(), kind.into(), to.into(), format!("{delay}s").into()]
        });
        table(["NAME", "KIND", "TO", "DELAY"], rows.collect(), colour)
    })
}

/// Waits for a request that sends a message, and prints the results below `heading`. Fails unless all
/// channels have accepted the message.
async fn deliver(
    context: &Context,
    heading: &str,
    request: impl Future<Output = Result<ApiResponse<Deliveries>, Failure>>,
) -> Result<(), Failure> {
    let progress = Progress::new("message", context.shows_progress());
    progress.report("sending");
    let response = request.await?;
    drop(progress);
    let (mut sent, mut failed) = (heading.to_owned(), Vec::new());
    for delivery in response.value.deliveries {
        match delivery.error {
            None => sent += &format!("Sent to {}\n", clean(&delivery.channel)),
            Some(error) => failed.push(format!("cannot send to {}: {error}", delivery.channel)),
        }
    }
    context.output.show(&response.raw, |_| sent)?;
    if failed.is_empty() { Ok(()) } else { Err(Failure::operation(failed.join("; "))) }
}
