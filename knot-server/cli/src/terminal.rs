//! `knot space terminal`: attaches this terminal to one in a space.
//!
//! If the connection is lost or its server falls silent, the program reconnects through any server,
//! and the screen continues where it was.

mod failover_notice;
mod manage;
mod stall;
mod view;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use knot_protocol::{backoff::Backoff, clock::Timestamp};
use rand::RngExt as _;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{Instant, interval, sleep, timeout};
use tokio_tungstenite::tungstenite::Message;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use self::failover_notice::FailoverNotice;
pub(crate) use self::manage::list;
use self::stall::{StallCheck, Step};
use self::view::View;
use super::client::{ApiResponse, Client, Liveness};
use super::context::{Context, variable};
use super::continuation;
use super::ensure_running::{Entry, ensure_running};
use super::exit_status::shell_status;
use super::failure::Failure;
use super::socket::{LocalEvent, Signals};
use super::text::clean;
use super::tty::{RawMode, is_interactive, terminal_size};
use super::websocket::{self, CLOSE_TIMEOUT, NO_WAIT, WebSocket, text};
use knot_api::Space;
use knot_api::exec::{self, Ended};
use knot_api::routes::{self, Target};
use knot_api::terminals::{ClientMessage, Closed, CreateTerminal, Reason, ServerMessage};

/// Maximum input per message, in bytes.
const MAX_INPUT_CHUNK: usize = 16 * 1024;
/// Maximum number of input chunks that wait while the server accepts none.
const INPUT_QUEUE_CAPACITY: usize = 4;
/// Time after which to stop reconnecting.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60 * 60);
/// Number of servers in a row that are left at once if they are cut off. Later ones wait for the space.
const MAX_DETOURS: usize = 4;
/// The delays between attempts to reconnect.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(3));
/// Time without messages after which a connection counts as lost. Servers ping every 15 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(40);
/// Interval for checking the connection, and whether this machine has slept.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// If the clock jumps ahead by more than this, the machine has slept.
const SLEEP_THRESHOLD_MILLIS: i64 = 15_000;

/// Options of `knot space terminal`.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Name or id of the space
    name: String,
    /// Attach to an existing terminal, by name or id
    #[arg(long, value_name = "TERMINAL")]
    join: Option<String>,
    /// Name of the new terminal; with --join, rename the existing one
    #[arg(long = "name", value_name = "NAME")]
    title: Option<String>,
    /// End a terminal, by name or id, and hang up the programs in it
    #[arg(long, value_name = "TERMINAL", conflicts_with_all = ["join", "title"])]
    end: Option<String>,
}

/// Why a viewer's session with a terminal ended.
enum End {
    /// The server closed it.
    Closed(Closed),
    /// This program received a signal to end.
    Signalled(i32),
    /// The user detached.
    Detached,
    /// No server could be reached, or the server refused to reconnect.
    Lost(Failure),
}

/// Opens, joins or ends a terminal. Returns the exit status of the shell.
pub(crate) async fn run(context: &Context, arguments: Arguments) -> Result<u8, Failure> {
    let Arguments { name: space, join, title, end } = arguments;
    let client = context.client().map_err(Failure::into_could_not_run)?;
    if let Some(terminal) = end {
        return manage::end(context, &client, &space, &terminal).await.map(|()| 0);
    }
    if !is_interactive() {
        return Err(Failure::usage(format!(
            "`knot space terminal` needs a terminal on stdin and stdout; without one, use `knot space exec {space} -- \
             COMMAND`"
        )));
    }
    let (id, make) = match join {
        Some(terminal) => {
            let found = manage::find(&client, &space, &terminal).await?;
            if let Some(title) = title {
                manage::rename(&client, &space, found.id, &title).await?;
            }
            (found.id, None)
        }
        None => {
            let environment: BTreeMap<String, String> = ["TERM", "COLORTERM"]
                .into_iter()
                .filter_map(|name| Some((name.to_owned(), variable(name)?)))
                .collect();
            let name = title.unwrap_or_default();
            (
                Uuid::new_v4(),
                Some(CreateTerminal { name, environment, ..CreateTerminal::default() }),
            )
        }
    };
    if make.is_some() {
        let response: ApiResponse<Space> = client
            .get(&routes::GET_SPACE.at([&space]))
            .await
            .map_err(Failure::into_could_not_run)?;
        ensure_running(context, &client, response.value, Entry::Interactive)
            .await
            .map_err(Failure::into_could_not_run)?;
    }
    let id_text = id.to_string();
    let target = routes::OPEN_TERMINAL.at([&space, &id_text]);
    // Connect before changing the terminal's mode, so that errors are printed normally.
    let socket = websocket::open(&client, &target, NO_WAIT, Liveness::Silent).await;
    let socket = socket.map_err(Failure::into_could_not_run)?;
    client.discover_servers().await;
    // Discard the failover flag: the first server does not count as a failover.
    client.take_failover();
    let failed =
        |error: io::Error| Failure::could_not_run(format!("cannot use this terminal: {error}"));
    let signals = Signals::for_terminal().map_err(failed)?;
    let raw = RawMode::enter().map_err(failed)?;
    let (sender, input) = mpsc::channel(INPUT_QUEUE_CAPACITY);
    let _reader = AbortOnDropHandle::new(tokio::spawn(read_input(sender)));
    let notice = FailoverNotice::new(&space);
    let view = View::new(make, terminal_size());
    let mut terminal =
        TerminalClient { view, input, signals, notice, stall: StallCheck::default() };
    let end = terminal.run(socket, &client, &target).await;
    if !matches!(&end, Ok(End::Closed(Closed { reason: Reason::Ended, .. }))) {
        terminal.view.restore_terminal();
    }
    let failover = terminal.notice.end();
    drop(raw);
    print_end(end?, &space, &id_text, &failover)
}

/// Prints why the session ended, followed by `failover`. Returns the exit status.
fn print_end(end: End, space: &str, id: &str, failover: &str) -> Result<u8, Failure> {
    let shown = clean(space);
    let rejoin = format!("attach again with `knot space terminal {shown} --join {id}`");
    let (status, outcome) = match end {
        End::Closed(Closed { reason: Reason::Ended, exit: Some(ended), .. }) => match ended {
            Ended::Code(code) => {
                (shell_status(ended), format!("ended: the shell exited with status {code}"))
            }
            Ended::Signal(number) => {
                (shell_status(ended), format!("ended: signal {number} ended the shell"))
            }
        },
        End::Closed(closed) => {
            return Err(Failure::could_not_run(format!(
                "the terminal of {shown} ended: {}",
                clean(&closed.detail)
            )));
        }
        End::Signalled(number) => (
            shell_status(Ended::Signal(number)),
            format!("keeps running: signal {number} ended this program; {rejoin}"),
        ),
        End::Detached => (0, format!("keeps running: {rejoin}")),
        End::Lost(failure) => {
            return Err(Failure::could_not_run(format!(
                "{failure}; the terminal keeps running: {rejoin}"
            )));
        }
    };
    // Ignore errors: this terminal may have gone.
    let _ = writeln!(io::stderr(), "knot: the terminal of {shown} {outcome}{failover}");
    Ok(status)
}

/// Viewer of one terminal, across reconnections.
struct TerminalClient {
    view: View,
    input: mpsc::Receiver<Bytes>,
    signals: Signals,
    notice: FailoverNotice,
    stall: StallCheck,
}

/// Why a connection ended.
enum Disconnect {
    /// The session is over.
    End(End),
    /// The connection was lost, or the server is stopping: reconnect.
    Lost,
    /// The server cannot reach the space: reconnect.
    NoAgent,
}

impl TerminalClient {
    /// Handles connections until the session ends. Reconnects if one is lost.
    async fn run(
        &mut self,
        first: WebSocket,
        client: &Client,
        target: &Target,
    ) -> Result<End, Failure> {
        let mut socket = Some(first);
        let (mut has_offered, mut detours) = (false, 0);
        let (mut lost_at, mut backoff) = (Instant::now(), BACKOFF);
        loop {
            if let Some(socket) = socket.take() {
                match self.handle_connection(socket).await? {
                    Disconnect::End(end) => return Ok(end),
                    lost @ (Disconnect::Lost | Disconnect::NoAgent) => {
                        if self.view.was_attached() {
                            (lost_at, backoff, has_offered) = (Instant::now(), BACKOFF, false);
                            detours = 0;
                        }
                        let missing =
                            target.value("space").filter(|_| matches!(lost, Disconnect::NoAgent));
                        if let Some(space) = missing {
                            detours += 1;
                            client.leave_if_cut_off(space).await;
                        }
                        if !has_offered
                            && let Some(space) = missing
                            && let Some(offer) = continuation::message(client, space).await
                        {
                            has_offered = true;
                            eprint!("\r\nknot: {}\r\n", clean(&offer));
                        }
                    }
                }
            }
            let delay = backoff.next_delay();
            let query = if detours < MAX_DETOURS { NO_WAIT } else { &[] };
            let attempt = async {
                sleep(delay.mul_f64(rand::rng().random_range(0.5..1.0))).await;
                websocket::open(client, target, query, Liveness::Silent).await
            };
            tokio::select! {
                opened = attempt => match opened {
                    Ok(opened) => {
                        if client.take_failover() {
                            self.notice.on_response(&client.address());
                        }
                        socket = Some(opened);
                    }
                    Err(failure) if !failure.is_transient() || lost_at.elapsed() > RECONNECT_TIMEOUT => {
                        return Ok(End::Lost(failure));
                    }
                    Err(failure) if failure.has_code("server_removed") => return Ok(End::Lost(failure)),
                    Err(_) => {}
                },
                end = self.handle_input_offline() => return Ok(end),
            }
        }
    }

    /// Handles input and signals while there is no connection. Returns only when the user or a
    /// signal ends the session.
    async fn handle_input_offline(&mut self) -> End {
        loop {
            tokio::select! {
                typed = self.input.recv(), if self.view.has_room() => match typed {
                    Some(typed) => if self.view.typed(&typed) { return End::Detached },
                    None => return End::Detached,
                },
                local = self.signals.next() => match local {
                    LocalEvent::Quit(number) => return End::Signalled(number),
                    LocalEvent::Send(exec::ClientMessage::Resize(size)) => self.view.size = size,
                    LocalEvent::Send(_) => {}
                },
            }
        }
    }

    /// Handles one connection until it ends.
    async fn handle_connection(&mut self, mut socket: WebSocket) -> Result<Disconnect, Failure> {
        let request = serde_json::to_string(&self.view.begin_connection()).unwrap_or_default();
        if send(&mut socket, Message::text(request)).await.is_err() {
            return Ok(Disconnect::Lost);
        }
        let mut out = tokio::io::stdout();
        let mut checks = interval(CHECK_INTERVAL);
        let (mut last_received, mut clock) = (Instant::now(), Timestamp::now());
        loop {
            while let Some(bytes) = self.view.next_to_send() {
                if send(&mut socket, Message::binary(bytes)).await.is_err() {
                    return Ok(Disconnect::Lost);
                }
            }
            let message = tokio::select! {
                message = futures_util::StreamExt::next(&mut socket) => match message {
                    Some(Ok(message)) => message,
                    _ => return Ok(Disconnect::Lost),
                },
                typed = self.input.recv(), if self.view.has_room() => match typed {
                    Some(typed) if !self.view.typed(&typed) => continue,
                    _ => return Ok(Disconnect::End(End::Detached)),
                },
                local = self.signals.next() => match local {
                    LocalEvent::Quit(number) => return Ok(Disconnect::End(End::Signalled(number))),
                    LocalEvent::Send(exec::ClientMessage::Resize(size)) => {
                        self.view.size = size;
                        let resize = text(&ClientMessage::Resize(self.view.size));
                        if send(&mut socket, resize).await.is_err() {
                            return Ok(Disconnect::Lost);
                        }
                        continue;
                    }
                    LocalEvent::Send(_) => continue,
                },
                _ = checks.tick() => {
                    let now = Timestamp::now();
                    let slept = now.0 - clock.0 > SLEEP_THRESHOLD_MILLIS;
                    clock = now;
                    if slept || last_received.elapsed() > IDLE_TIMEOUT || self.has_stalled(&mut socket).await {
                        return Ok(Disconnect::Lost);
                    }
                    continue;
                }
            };
            last_received = Instant::now();
            match message {
                Message::Binary(bytes) => {
                    let (visible, received) = self.view.output(&bytes);
                    let failed = |error: io::Error| Failure::output(&error);
                    out.write_all(&visible).await.map_err(failed)?;
                    out.flush().await.map_err(failed)?;
                    if send(&mut socket, text(&ClientMessage::Ack(received))).await.is_err() {
                        return Ok(Disconnect::Lost);
                    }
                }
                Message::Text(message) => match serde_json::from_str(&message) {
                    Ok(ServerMessage::Closed(closed)) => {
                        // The server waits for this, so that nothing it sent is lost.
                        let _ = timeout(CLOSE_TIMEOUT, socket.close(None)).await;
                        return Ok(match closed.reason {
                            // This is the only connection, so an abandoned one has replaced it.
                            Reason::Replaced => Disconnect::Lost,
                            Reason::ServerDraining => Disconnect::Lost,
                            Reason::Unreachable => Disconnect::NoAgent,
                            _ => Disconnect::End(End::Closed(closed)),
                        });
                    }
                    Ok(message) => {
                        if matches!(message, ServerMessage::Attached(_)) {
                            self.notice.on_attached();
                        }
                        self.view.on_message(message);
                    }
                    Err(_) => {
                        let detail =
                            "the server sent a message that this version does not know".to_owned();
                        let closed = Closed { reason: Reason::Refused, detail, exit: None };
                        return Ok(Disconnect::End(End::Closed(closed)));
                    }
                },
                Message::Close(_) => return Ok(Disconnect::Lost),
                _ => {}
            }
        }
    }

    /// Pings the server if that is due. Returns whether the connection no longer carries anything.
    async fn has_stalled(&mut self, socket: &mut WebSocket) -> bool {
        // A server answers no pings while it looks for the terminal.
        if !self.view.was_attached() {
            return false;
        }
        let connection = socket.get_ref();
        let (read, heard) = (connection.last_read(), connection.watchdog().last_heard());
        match self.stall.check(Instant::now(), read, heard) {
            Step::Wait => false,
            Step::Ping => send(socket, Message::Ping(Bytes::new())).await.is_err(),
            Step::Reconnect => true,
        }
    }
}

/// Sends a message. Fails if the connection accepts none for [`IDLE_TIMEOUT`].
async fn send(socket: &mut WebSocket, message: Message) -> Result<(), ()> {
    let sent = timeout(IDLE_TIMEOUT, futures_util::SinkExt::send(socket, message)).await;
    sent.map_err(drop)?.map_err(drop)
}

/// Reads stdin until it ends, and sends it in chunks.
async fn read_input(sender: mpsc::Sender<Bytes>) {
    let mut input = tokio::io::stdin();
    let mut buffer = vec![0; MAX_INPUT_CHUNK];
    while let Ok(count @ 1..) = input.read(&mut buffer).await {
        let bytes = Bytes::copy_from_slice(buffer.get(..count).unwrap_or_default());
        if sender.send(bytes).await.is_err() {
            return;
        }
    }
}
