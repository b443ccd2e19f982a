//! Runs a command in a space over a WebSocket: forwards input, signals and terminal sizes, and
//! prints the output.

use std::cell::Cell;
use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt, StreamExt};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_tungstenite::tungstenite::Message;

use super::client::{Client, GONE_AFTER, Liveness, Watchdog, cause};
use super::escape::Escape;
use super::failure::Failure;
use super::tty::terminal_size;
use super::websocket::{self, WebSocket, text};
use knot_api::exec::{ClientMessage, ERROR_OUTPUT, Ended, OUTPUT, Open, ServerMessage};
use knot_api::routes;

/// Maximum input per message, in bytes.
const MAX_INPUT_CHUNK: usize = 16 * 1024;

/// Time limit for closing the WebSocket.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Time without messages after which the connection counts as lost. Servers ping every 15 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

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

/// Connection to a command in a space.
pub(crate) struct Socket {
    sink: SplitSink<WebSocket, Message>,
    stream: SplitStream<WebSocket>,
    watchdog: Watchdog,
}

impl Socket {
    /// Starts a command in a space.
    pub(crate) async fn open(client: &Client, space: &str, open: &Open) -> Result<Self, Failure> {
        let target = routes::RUN_COMMAND.at([space]);
        // A command cannot continue through another server, so it waits for this one.
        let socket = websocket::open(client, &target, &[], Liveness::Gone).await?;
        let watchdog = socket.get_ref().watchdog().clone();
        let (mut sink, stream) = socket.split();
        let lost = |why: String| {
            Failure::unreachable(format!("the connection to {} was lost: {why}", client.address()))
        };
        let request = serde_json::to_string(open).map_err(|error| lost(error.to_string()))?;
        sink.send(Message::text(request)).await.map_err(|error| lost(cause(&error)))?;
        Ok(Self { sink, stream, watchdog })
    }

    /// Forwards input and prints output until the command or the connection ends. Calls `on_output`
    /// for each chunk of output that was written.
    pub(crate) async fn run(
        self,
        input: impl AsyncRead + Unpin,
        mut signals: Signals,
        on_output: impl FnMut(&[u8]),
    ) -> Result<End, Failure> {
        let Self { mut sink, mut stream, watchdog } = self;
        let unanswered = Cell::new(0);
        let end = tokio::select! {
            end = receive_output(&mut stream, on_output, &unanswered) => end?,
            number = send_input(&mut sink, input, &mut signals, &unanswered) => End::Signalled(number),
            never = report_silence(&watchdog) => never,
        };
        if matches!(end, End::Command(_) | End::Failed(_)) {
            // The server waits for this, so that nothing it sent is lost. The outcome is known
            // without it.
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, sink.close()).await;
        }
        Ok(end)
    }
}

/// Tells the user whenever the server stops responding, or responds again. Never returns.
async fn report_silence<T>(watchdog: &Watchdog) -> T {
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
            "knot: the command does not respond; press Ctrl-C again to leave it running"
        )),
        _ => {}
    }
    event
}

/// Sends input and local events. Returns only when a signal ends this program, with its number. On a
/// terminal, the [`Escape`] keys count as SIGHUP. It does not report a broken connection: the receiving side may still get the last message.
async fn send_input(
    sink: &mut SplitSink<WebSocket, Message>,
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
            text(&next)
        } else {
            tokio::select! {
                read = input.read(&mut buffer), if input_open => match read {
                    Ok(count) if count > 0 => {
                        let read = buffer.get(..count).unwrap_or_default();
                        match escape.as_mut().map_or_else(|| Some(read.to_vec()), |keys| keys.filter(read)) {
                            None => return SignalKind::hangup().as_raw_value(),
                            Some(bytes) if bytes.is_empty() => continue,
                            Some(bytes) => Message::binary(bytes),
                        }
                    }
                    _ => {
                        input_open = false;
                        text(&ClientMessage::EndOfInput(true))
                    }
                },
                local = next_event(signals, unanswered) => match local {
                    LocalEvent::Send(message) => text(&message),
                    LocalEvent::Quit(number) => return number,
                },
            }
        };
        // A command that reads no input blocks this. Signals are still handled: the second one ends
        // this program.
        let mut sending = std::pin::pin!(sink.send(message));
        loop {
            let local = tokio::select! {
                sent = &mut sending => match sent {
                    Ok(()) => break,
                    Err(_) => std::future::pending().await,
                },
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
async fn receive_output(
    stream: &mut SplitStream<WebSocket>,
    mut on_output: impl FnMut(&[u8]),
    unanswered: &Cell<u8>,
) -> Result<End, Failure> {
    let (mut output, mut errors) = (tokio::io::stdout(), tokio::io::stderr());
    loop {
        let message = match tokio::time::timeout(IDLE_TIMEOUT, stream.next()).await {
            Ok(Some(Ok(message))) => message,
            Ok(Some(Err(error))) => return Ok(End::Lost(cause(&error))),
            Ok(None) => return Ok(End::Lost("the server closed the connection".to_owned())),
            Err(_) => return Ok(End::Lost("the server does not respond".to_owned())),
        };
        if message.is_binary() {
            unanswered.set(0);
        }
        match message {
            Message::Binary(data) => match data.split_first() {
                Some((&OUTPUT, data)) => {
                    write(&mut output, data).await.map_err(|error| Failure::output(&error))?;
                    on_output(data);
                }
                // Ignore a closed stderr: the command's status still counts.
                Some((&ERROR_OUTPUT, data)) => drop(write(&mut errors, data).await),
                _ => {
                    return Ok(End::Lost(
                        "the server sent a message that this version does not know".to_owned(),
                    ));
                }
            },
            Message::Text(message) => {
                return Ok(match serde_json::from_str::<ServerMessage>(&message) {
                    Ok(ServerMessage::Exit(ended)) => End::Command(ended),
                    Ok(ServerMessage::Failed(why)) => End::Failed(why),
                    Err(_) => End::Lost(
                        "the server sent a message that this version does not know".to_owned(),
                    ),
                });
            }
            Message::Close(frame) => {
                let why = frame.map(|frame| frame.reason.to_string()).filter(|why| !why.is_empty());
                return Ok(End::Lost(
                    why.unwrap_or_else(|| "the server closed the connection".to_owned()),
                ));
            }
            _ => (),
        }
    }
}

async fn write(to: &mut (impl AsyncWriteExt + Unpin), data: &[u8]) -> io::Result<()> {
    to.write_all(data).await?;
    to.flush().await
}
