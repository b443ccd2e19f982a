//! Connects this program to a command in a space: forwards input, signals and terminal sizes, and
//! prints the output.

use std::cell::Cell;
use std::future::pending;
use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::sleep;

use super::carrier::Carrier;
use super::client::{GONE_AFTER, Liveness};
use super::command_stream::{CommandStream, Event, Input, Output};
use super::escape::Escape;
use super::failure::Failure;
use super::tty::terminal_size;
use knot_api::exec::{ClientMessage, Ended};

/// Maximum input per message, in bytes.
const MAX_INPUT_CHUNK: usize = 16 * 1024;

/// How often to check, after SIGTERM, whether the command is out of reach.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The number of signals in a row, without output between them, that ends this program.
/// If a signal cannot be forwarded, the next one ends the program.
const MAX_UNANSWERED_SIGNALS: u8 = 3;

/// How a command, or the connection to it, ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The command ended.
    Command(Ended),
    /// The command could not be run, or was lost: the server's message.
    Failed(String),
    /// The connection was lost: the reason.
    Lost(String),
    /// This program received a signal to end.
    Signalled(i32),
}

/// Local event other than input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LocalEvent {
    /// Send this message to the server.
    Send(ClientMessage),
    /// End this program, because of this signal.
    Quit(i32),
}

/// Signals that are handled while a command runs.
#[derive(Debug)]
pub(crate) struct Signals {
    interrupt: Signal,
    terminate: Signal,
    /// With a terminal: SIGHUP and SIGWINCH. Without one, SIGINT and SIGTERM are forwarded to the
    /// command.
    terminal: Option<(Signal, Signal)>,
}

impl Signals {
    /// Handles SIGINT and SIGTERM, to forward them to the command.
    pub(crate) fn to_forward() -> io::Result<Self> {
        let [interrupt, terminate] = Self::interrupt_and_terminate()?;
        Ok(Self { interrupt, terminate, terminal: None })
    }

    /// Handles the signals of a terminal: changes of its size, and requests to end this program.
    pub(crate) fn for_terminal() -> io::Result<Self> {
        let [interrupt, terminate] = Self::interrupt_and_terminate()?;
        let terminal = Some((signal(SignalKind::hangup())?, signal(SignalKind::window_change())?));
        Ok(Self { interrupt, terminate, terminal })
    }

    fn interrupt_and_terminate() -> io::Result<[Signal; 2]> {
        Ok([signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?])
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) -> LocalEvent {
        let Self { interrupt, terminate, terminal } = self;
        let number = |kind: SignalKind| kind.as_raw_value();
        let Some((hangup, resize)) = terminal else {
            return tokio::select! {
                _ = interrupt.recv() => LocalEvent::Send(ClientMessage::Signal(number(SignalKind::interrupt()))),
                _ = terminate.recv() => LocalEvent::Send(ClientMessage::Signal(number(SignalKind::terminate()))),
            };
        };
        tokio::select! {
            _ = interrupt.recv() => LocalEvent::Quit(number(SignalKind::interrupt())),
            _ = terminate.recv() => LocalEvent::Quit(number(SignalKind::terminate())),
            _ = hangup.recv() => LocalEvent::Quit(number(SignalKind::hangup())),
            _ = resize.recv() => LocalEvent::Send(ClientMessage::Resize(terminal_size())),
        }
    }
}

/// Forwards stdin and prints output until the command or the connection ends.
pub(crate) async fn run(command: CommandStream, mut signals: Signals) -> Result<End, Failure> {
    let CommandStream { mut input, mut output, carrier } = command;
    let unanswered = Cell::new(0);
    let end = tokio::select! {
        end = receive_output(&mut output, &unanswered) => end?,
        number = send_input(&mut input, tokio::io::stdin(), &mut signals, &unanswered) => End::Signalled(number),
        number = terminated_out_of_reach(&carrier) => End::Signalled(number),
        never = report_silence(&carrier) => never,
    };
    if matches!(end, End::Command(_) | End::Failed(_)) {
        input.close().await;
    }
    Ok(end)
}

/// Returns the number of SIGTERM once that has arrived, and the command has been out of reach for long. Programs
/// such as `timeout` send the signal only once.
async fn terminated_out_of_reach(carrier: &Carrier) -> i32 {
    let Ok(mut terminate) = signal(SignalKind::terminate()) else { return pending().await };
    terminate.recv().await;
    while carrier.waited().is_none_or(|waited| waited < GONE_AFTER) {
        sleep(CHECK_INTERVAL).await;
    }
    SignalKind::terminate().as_raw_value()
}

/// Tells the user whenever a server that the command cannot leave stops responding, or responds again. Never returns.
async fn report_silence<T>(carrier: &Carrier) -> T {
    let Carrier::Plain(watchdog, _) = carrier else { return pending().await };
    let (address, limit) = (watchdog.address(), GONE_AFTER.as_secs());
    // The terminal may be in raw mode.
    let end = if io::stderr().is_terminal() { "\r\n" } else { "\n" };
    loop {
        watchdog.until(|now| now == Liveness::Silent).await;
        let _ =
            write!(io::stderr(), "knot: {address} does not respond; waiting up to {limit} s{end}");
        watchdog.until(|now| now == Liveness::Responding).await;
        let _ = write!(io::stderr(), "knot: {address} responds again{end}");
    }
}

/// Waits for the next signal. `unanswered` counts those that were forwarded since the last output: the command
/// may ignore them, or its agent may be frozen.
async fn next_event(signals: &mut Signals, unanswered: &Cell<u8>) -> LocalEvent {
    let event = signals.next().await;
    let LocalEvent::Send(ClientMessage::Signal(number)) = event else { return event };
    unanswered.set(unanswered.get() + 1);
    match MAX_UNANSWERED_SIGNALS.saturating_sub(unanswered.get()) {
        0 => return LocalEvent::Quit(number),
        1 => drop(writeln!(
            io::stderr(),
            "knot: no response from the command; press Ctrl-C again to leave it running"
        )),
        _ => {}
    }
    event
}

/// What is sent to a command next.
enum Outgoing {
    Stdin(Vec<u8>),
    Other(ClientMessage),
}

/// Sends input and local events. Returns only when a signal ends this program, with its number. On a
/// terminal, the [`Escape`] keys count as SIGHUP. It does not report a broken connection: the receiving side may still get the last message.
async fn send_input(
    command: &mut Input,
    mut input: impl AsyncRead + Unpin,
    signals: &mut Signals,
    unanswered: &Cell<u8>,
) -> i32 {
    let mut escape = signals.terminal.as_ref().map(|_| Escape::LineStart);
    let mut buffer = vec![0; MAX_INPUT_CHUNK];
    let mut input_open = true;
    // Messages that could not be sent yet: at most one size and one signal.
    let mut queued: Vec<ClientMessage> = Vec::new();
    loop {
        let message = if let Some(next) = queued.pop() {
            Outgoing::Other(next)
        } else {
            tokio::select! {
                read = input.read(&mut buffer), if input_open => match read {
                    Ok(count) if count > 0 => {
                        let read = buffer.get(..count).unwrap_or_default();
                        match escape.as_mut().map_or_else(|| Some(read.to_vec()), |keys| keys.filter(read)) {
                            None => return SignalKind::hangup().as_raw_value(),
                            Some(bytes) if bytes.is_empty() => continue,
                            Some(bytes) => Outgoing::Stdin(bytes),
                        }
                    }
                    _ => {
                        input_open = false;
                        Outgoing::Other(ClientMessage::EndOfInput(true))
                    }
                },
                local = next_event(signals, unanswered) => match local {
                    LocalEvent::Send(message) => Outgoing::Other(message),
                    LocalEvent::Quit(number) => return number,
                },
            }
        };
        // A command that reads no input blocks this. Signals are still handled: the second one ends
        // this program.
        let mut sending = std::pin::pin!(async {
            let is_sent = match message {
                Outgoing::Stdin(bytes) => command.write(&bytes).await,
                Outgoing::Other(message) => command.send(message).await,
            };
            if !is_sent {
                pending::<()>().await;
            }
        });
        loop {
            let local = tokio::select! {
                () = &mut sending => break,
                local = next_event(signals, unanswered) => local,
            };
            match local {
                LocalEvent::Quit(number) => return number,
                LocalEvent::Send(ClientMessage::Signal(number)) => {
                    if queued.iter().any(|message| matches!(message, ClientMessage::Signal(_))) {
                        return number;
                    }
                    queued.push(ClientMessage::Signal(number));
                }
                LocalEvent::Send(message) => {
                    queued.retain(|message| matches!(message, ClientMessage::Signal(_)));
                    queued.insert(0, message);
                }
            }
        }
    }
}

/// Prints output as it arrives. Reads the next message only after it has written the previous one.
async fn receive_output(command: &mut Output, unanswered: &Cell<u8>) -> Result<End, Failure> {
    let (mut output, mut errors) = (tokio::io::stdout(), tokio::io::stderr());
    loop {
        let event = command.next().await;
        unanswered.set(0);
        match event {
            Event::Stdout(data) => {
                write(&mut output, &data).await.map_err(|error| Failure::output(&error))?;
            }
            // Ignore a closed stderr: the command's status still counts.
            Event::Stderr(data) => drop(write(&mut errors, &data).await),
            Event::Exit(ended) => return Ok(End::Command(ended)),
            Event::Failed(why) => return Ok(End::Failed(why)),
            Event::Lost(why) => return Ok(End::Lost(why)),
        }
    }
}

async fn write(to: &mut (impl AsyncWriteExt + Unpin), data: &[u8]) -> io::Result<()> {
    to.write_all(data).await?;
    to.flush().await
}
