//! `knot space exec`: runs a command in a space or a service as if it were a local one.

use std::io::{self, Write as _};

use tokio::signal::unix::SignalKind;

use super::command_stream::CommandStream;
use super::context::{Context, variable};
use super::ensure_running::{Entry, open_when_running};
use super::exit_status::shell_status;
use super::failure::Failure;
use super::lasting::{Lasting, Reconnect};
use super::socket::{self, End, Signals};
use super::tty::{RESET, RawMode, is_interactive, terminal_size};
use knot_api::exec::{Ended, Open};

/// Runs a command. Returns its exit status.
pub(crate) async fn run(
    context: &Context,
    space: &str,
    service: Option<&str>,
    open: Open,
    reconnect: Reconnect,
) -> Result<u8, Failure> {
    let lasting = Lasting::with_options(&context.client()?, reconnect)?;
    let work = async {
        let command = connect(context, &lasting, space, service, &open).await?;
        follow(&lasting, space, service, command).await
    };
    lasting.supervise(&[SignalKind::hangup(), SignalKind::quit()], Box::pin(work)).await
}

/// Like [`run`], but fails if the space does not run.
pub(crate) async fn run_without_start(
    context: &Context,
    space: &str,
    open: Open,
) -> Result<u8, Failure> {
    let lasting = Lasting::with_options(&context.client()?, Reconnect::default())?;
    let work = async {
        let command = CommandStream::open(&lasting, space, None, &open).await?;
        follow(&lasting, space, None, command).await
    };
    lasting.supervise(&[SignalKind::hangup(), SignalKind::quit()], Box::pin(work)).await
}

/// Connects a command to the streams of this program, until it ends.
async fn follow(
    lasting: &Lasting,
    space: &str,
    service: Option<&str>,
    command: CommandStream,
) -> Result<u8, Failure> {
    let signals = Signals::to_forward()
        .map_err(|error| Failure::local(format!("cannot handle signals: {error}")))?;
    let end = socket::run(command, signals).await?;
    exit_status(lasting, space, service, end).await
}

/// Runs a command on this terminal. Returns its exit status. Unlike a `knot space terminal`, the
/// terminal is hung up when this program ends.
pub(crate) async fn run_on_terminal(
    context: &Context,
    space: &str,
    service: Option<&str>,
    mut open: Open,
    reconnect: Reconnect,
) -> Result<u8, Failure> {
    if !is_interactive() {
        return Err(Failure::usage(
            "stdin and stdout are not a terminal: omit -t to run the command without one",
        ));
    }
    let lasting = Lasting::with_options(&context.client()?, reconnect)?;
    open.terminal = Some(terminal_size());
    for name in ["TERM", "COLORTERM"] {
        if let Some(value) = variable(name) {
            open.environment.entry(name.to_owned()).or_insert(value);
        }
    }
    let work = async {
        let command = connect(context, &lasting, space, service, &open).await?;
        let failed =
            |error: io::Error| Failure::local(format!("cannot use this terminal: {error}"));
        let signals = Signals::for_terminal().map_err(failed)?;
        let raw = RawMode::enter().map_err(failed)?;
        let end = socket::run(command, signals).await;
        if !matches!(end, Ok(End::Command(_))) {
            // This fails only if the terminal has gone.
            let mut out = io::stdout();
            let _ = write!(out, "{RESET}\r\n").and_then(|()| out.flush());
        }
        drop(raw);
        exit_status(&lasting, space, service, end?).await
    };
    lasting.supervise(&[SignalKind::quit()], Box::pin(work)).await
}

/// Starts the command. If the space is stopped and its template sets `start_on_connect`, starts the
/// space first.
async fn connect(
    context: &Context,
    lasting: &Lasting,
    space: &str,
    service: Option<&str>,
    open: &Open,
) -> Result<CommandStream, Failure> {
    let entry = if open.terminal.is_some() { Entry::Interactive } else { Entry::Command };
    open_when_running(context, lasting.client(), space, entry, async || {
        CommandStream::open(lasting, space, service, open).await
    })
    .await
}

async fn exit_status(
    lasting: &Lasting,
    space: &str,
    service: Option<&str>,
    end: End,
) -> Result<u8, Failure> {
    match end {
        End::Command(ended) => Ok(shell_status(ended)),
        End::Signalled(number) => {
            // The command still runs, so its agent must learn that nobody will return.
            lasting.close().await;
            Ok(shell_status(Ended::Signal(number)))
        }
        End::Failed(reason) => Err(Failure::could_not_run(reason)),
        End::Lost(reason) => {
            let rest = match service {
                None => format!("the command may still be running in {space}"),
                Some(name) => format!(
                    "a command in a service cannot resume: check whether it still runs in service \
                     {name} of {space}, and then run it again"
                ),
            };
            let address = lasting.client().address();
            Err(Failure::could_not_run(format!(
                "the connection to {address} was lost: {reason}; {rest}"
            )))
        }
    }
}
