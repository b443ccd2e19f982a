//! The input and the output of a command in a space, whichever its [`Carrier`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt as _, StreamExt as _};
use knot_api::exec::{
    ClientMessage, ERROR_OUTPUT, Ended, OUTPUT, Open, ServerMessage, TerminalSize,
};
use knot_api::routes::{self, Target};
use knot_lasting::{Interruption, Reader, Remark, Stream, Writer};
use knot_protocol::agent::{self, CommandSpec, Exit, FromAgent, Job, MAX_CHUNK, ToAgent};
use knot_protocol::wire::{self, MAX_AGENT_FRAME};
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::Message;

use crate::carrier::Carrier;
use crate::client::{Client, Liveness, cause};
use crate::failure::Failure;
use crate::lasting::{History, Lasting, Opened};
use crate::websocket::{self, CLOSE_TIMEOUT, WebSocket, text};

/// Maximum size of a command on a lasting stream, in bytes. Its frame needs room for what a server adds.
const MAX_COMMAND_LEN: usize = MAX_AGENT_FRAME - 64;

/// Time without messages after which a WebSocket counts as lost. Servers ping every 15 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

const CLOSED: &str = "the server closed the connection";
const UNKNOWN: &str = "the server sent a message that this version does not know";

/// A command that was sent. Dropping it closes the command's pipes, or hangs up its terminal.
pub(crate) struct CommandStream {
    pub(crate) input: Input,
    pub(crate) output: Output,
    pub(crate) carrier: Carrier,
}

/// The sending half. It reports no broken connection: the [`Output`] may still get the command's end.
pub(crate) enum Input {
    Lasting(Writer),
    Plain(SplitSink<WebSocket, Message>),
}

/// The receiving half.
pub(crate) enum Output {
    Lasting(Frames),
    Plain(SplitStream<WebSocket>),
}

/// The frames of an agent on a lasting stream.
pub(crate) struct Frames {
    reader: Reader,
    stream: Stream,
    history: Arc<History>,
    /// The end of a line of output.
    newline: &'static str,
    /// The end of the command, while a note about it is returned first.
    ended: Option<Ended>,
    was_killed: bool,
}

/// An event of a command. Nothing follows any of the last three.
pub(crate) enum Event {
    Stdout(Bytes),
    Stderr(Bytes),
    /// The command has ended.
    Exit(Ended),
    /// The command could not be run, or a server has ended it: the message.
    Failed(String),
    /// The connection was lost: the reason.
    Lost(String),
}

impl CommandStream {
    /// Starts a command in a space, or in one of its services. Nothing has run if this fails.
    pub(crate) async fn open(
        lasting: &Lasting,
        space: &str,
        service: Option<&str>,
        open: &Open,
    ) -> Result<Self, Failure> {
        if let Some(service) = service {
            let target = routes::RUN_SERVICE_COMMAND.at([space, service]);
            return Self::plain(lasting.client(), &target, open).await;
        }
        let request = agent::Open::Exec(specification(open));
        // The plain route adds less to a command, so it accepts slightly longer ones.
        if wire::encode_frame(&request, MAX_COMMAND_LEN).is_ok() {
            let query = open.terminal.map(|_| ("terminal", "true"));
            let opened =
                lasting.open(routes::LASTING_COMMAND, space, query.as_slice(), request).await?;
            return Ok(Self::lasting(opened, open));
        }
        Self::plain(lasting.client(), &routes::RUN_COMMAND.at([space]), open).await
    }

    fn lasting(opened: Opened, open: &Open) -> Self {
        let Opened { stream, reader, writer, history } = opened;
        let carrier = Carrier::Lasting(stream.clone(), Arc::clone(&history));
        let newline = if open.terminal.is_some() { "\r\n" } else { "\n" };
        let output = Output::Lasting(Frames {
            reader,
            stream,
            history,
            newline,
            ended: None,
            was_killed: false,
        });
        Self { input: Input::Lasting(writer), output, carrier }
    }

    async fn plain(client: &Client, target: &Target, open: &Open) -> Result<Self, Failure> {
        // The command cannot continue through another server, so it waits for this one.
        let socket = websocket::open(client, target, &[], Liveness::Gone).await?;
        let carrier = Carrier::Plain(socket.get_ref().watchdog().clone(), Arc::default());
        let (mut sink, messages) = socket.split();
        // After an error, the command may have arrived. The output then reports the loss.
        sink.send(text(open)).await.ok();
        Ok(Self { input: Input::Plain(sink), output: Output::Plain(messages), carrier })
    }
}

impl Input {
    /// Sends bytes to the command's stdin. Returns whether the connection has accepted them.
    pub(crate) async fn write(&mut self, bytes: &[u8]) -> bool {
        match self {
            Self::Lasting(writer) => {
                for chunk in bytes.chunks(MAX_CHUNK) {
                    if !write_frame(writer, ToAgent::Stdin(Bytes::copy_from_slice(chunk))).await {
                        return false;
                    }
                }
                true
            }
            Self::Plain(sink) => {
                bytes.is_empty() || sink.send(Message::binary(bytes.to_vec())).await.is_ok()
            }
        }
    }

    /// Sends a signal, a size or the end of stdin. Returns whether the connection has accepted it.
    pub(crate) async fn send(&mut self, message: ClientMessage) -> bool {
        match self {
            Self::Lasting(writer) => {
                let frame = match message {
                    ClientMessage::EndOfInput(_) => ToAgent::StdinEof,
                    ClientMessage::Resize(size) => ToAgent::Resize(agent_size(size)),
                    ClientMessage::Signal(number) => ToAgent::Signal(number),
                };
                write_frame(writer, frame).await
            }
            Self::Plain(sink) => sink.send(text(&message)).await.is_ok(),
        }
    }

    /// Confirms the last event. A server waits for that, so that nothing it has sent is lost.
    pub(crate) async fn close(self) {
        if let Self::Plain(mut sink) = self {
            timeout(CLOSE_TIMEOUT, sink.close()).await.ok();
        }
    }
}

impl Output {
    /// Waits for the next event. Dropping the future may lose a part of it.
    pub(crate) async fn next(&mut self) -> Event {
        match self {
            Self::Lasting(frames) => frames.next().await,
            Self::Plain(messages) => next_message(messages).await,
        }
    }

    /// Returns whether the agent has killed a command with a time limit; `None` on a plain route, which does not say.
    pub(crate) fn was_killed(&self) -> Option<bool> {
        match self {
            Self::Lasting(frames) => Some(frames.was_killed),
            Self::Plain(_) => None,
        }
    }
}

impl Frames {
    async fn next(&mut self) -> Event {
        if let Some(ended) = self.ended {
            return Event::Exit(ended);
        }
        loop {
            let Ok(Some(frame)) = wire::read_raw(&mut self.reader, MAX_AGENT_FRAME).await else {
                return self.early_end();
            };
            return match FromAgent::from_frame(&frame) {
                Ok(FromAgent::Stdout(data)) => Event::Stdout(data),
                Ok(FromAgent::Stderr(data)) => Event::Stderr(data),
                Ok(FromAgent::Exit(Exit::Code(code))) => self.exit(Ended::Code(code)),
                Ok(FromAgent::Exit(Exit::Signal(number))) => self.exit(Ended::Signal(number)),
                Ok(FromAgent::Failed(why)) => Event::Failed(why),
                Err(wire::Error::Unknown(_)) => {
                    if matches!(wire::decode::<Remark>(&frame), Ok(Remark::Killed {})) {
                        self.was_killed = true;
                    }
                    continue;
                }
                Err(error) => agent_lost(&error.to_string()),
            };
        }
    }

    /// Returns the end of the command. If a stop of the space has sent its signal, says so first.
    fn exit(&mut self, ended: Ended) -> Event {
        match (ended, self.history.space_end()) {
            (Ended::Signal(_) | Ended::Code(129..), Some(why)) => {
                self.ended = Some(ended);
                Event::Stderr(format!("knot: {why}{}", self.newline).into())
            }
            _ => Event::Exit(ended),
        }
    }

    /// Returns why the stream has ended before the command.
    fn early_end(&self) -> Event {
        match (self.history.space_end(), self.stream.interruption()) {
            (_, Some(Interruption::Revoked(why))) => Event::Failed(why),
            (Some(why), _) => Event::Failed(why.to_owned()),
            (None, Some(Interruption::Refused(why))) => {
                Event::Failed(format!("cannot reconnect: {why}"))
            }
            (None, Some(why)) => Event::Lost(why.to_string()),
            (None, None) => agent_lost("the agent closed the stream"),
        }
    }
}

fn agent_lost(why: &str) -> Event {
    Event::Failed(format!(
        "lost the connection to the space's agent ({why}): the command may still be running"
    ))
}

/// Writes a frame as one piece of the stream, as servers demand.
async fn write_frame(writer: &mut Writer, frame: ToAgent) -> bool {
    wire::write_frame(writer, &frame, MAX_AGENT_FRAME).await.is_ok()
}

async fn next_message(messages: &mut SplitStream<WebSocket>) -> Event {
    loop {
        let message = match timeout(IDLE_TIMEOUT, messages.next()).await {
            Ok(Some(Ok(message))) => message,
            Ok(Some(Err(error))) => return Event::Lost(cause(&error)),
            Ok(None) => return Event::Lost(CLOSED.to_owned()),
            Err(_) => return Event::Lost("the server does not respond".to_owned()),
        };
        return match message {
            Message::Binary(data) => match data.first() {
                Some(&OUTPUT) => Event::Stdout(data.slice(1..)),
                Some(&ERROR_OUTPUT) => Event::Stderr(data.slice(1..)),
                _ => Event::Lost(UNKNOWN.to_owned()),
            },
            Message::Text(last) => match serde_json::from_str::<ServerMessage>(&last) {
                Ok(ServerMessage::Exit(ended)) => Event::Exit(ended),
                Ok(ServerMessage::Failed(why)) => Event::Failed(why),
                Err(_) => Event::Lost(UNKNOWN.to_owned()),
            },
            Message::Close(frame) => {
                let why = frame.map(|frame| frame.reason.to_string()).filter(|why| !why.is_empty());
                Event::Lost(why.unwrap_or_else(|| CLOSED.to_owned()))
            }
            _ => continue,
        };
    }
}

/// Returns a command in the agent's form.
fn specification(open: &Open) -> CommandSpec {
    let command = match open.command.is_empty() {
        true => agent::Command::Login,
        false => agent::Command::Program(open.command.clone()),
    };
    CommandSpec {
        command,
        environment: open.environment.clone(),
        directory: open.directory.clone(),
        terminal: open.terminal.map(agent_size),
        job: open.timeout.map(Job::limited_to),
        ..CommandSpec::default()
    }
}

fn agent_size(size: TerminalSize) -> agent::TerminalSize {
    agent::TerminalSize { columns: size.columns, rows: size.rows }
}
