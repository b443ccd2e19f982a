//! Session channels: commands, shells and file transfers.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use knot_lasting::Interruption;
use knot_protocol::{
    agent::{self, CommandSpec, Exit, FromAgent, MAX_CHUNK, Open, TerminalSize, ToAgent},
    wire::{self, MAX_AGENT_FRAME},
};
use tokio::{
    sync::{mpsc, watch},
    time::timeout,
};

use super::{
    channel::{self, ChannelWriter},
    connection::{ChannelState, Connection},
    connector,
    endpoint::Login,
    listen, run_until,
    space::{AgentReader, AgentWriter, Entry},
};

/// Exit status if a command did not run or was lost, as `ssh` uses it.
const EXIT_STATUS_LOST: u32 = 255;
/// How long to wait for a notice that explains why the stream to the agent broke.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of progress messages that wait to be printed.
const PROGRESS_QUEUE_CAPACITY: usize = 16;

/// The client's settings for a channel, collected before anything runs on it.
pub(super) struct SessionRequest {
    pub(super) channel: ChannelWriter,
    pub(super) environment: BTreeMap<String, String>,
    pub(super) terminal: Option<TerminalSize>,
    pub(super) modes: Vec<(u8, u32)>,
}

/// What to run on a channel.
pub(super) enum SessionKind {
    Command(agent::Command),
    Files,
}

/// How a session ended.
enum End {
    Exit(Exit),
    /// A file transfer has ended.
    Files,
    /// Nothing ran, or the exit status is unknown. Contains the message for the user.
    Lost(String),
    /// The stream to the agent broke, or was cut. Contains the message for the user.
    Broken(String),
    /// The exit status is unknown, and the user has already seen the reason.
    Reported,
}

/// Prints the notices of a connection on one of its sessions.
struct NoticeFeed {
    notices: watch::Receiver<Option<String>>,
    /// Whether any notice was printed.
    printed: bool,
}

impl NoticeFeed {
    /// Prints notices as they come. Never returns.
    async fn print_all<T>(&mut self, out: &ChannelWriter, terminal: bool) -> T {
        while self.notices.changed().await.is_ok() {
            self.print(out, terminal).await;
        }
        std::future::pending().await
    }

    /// Prints the latest notice if there is a new one. If the stream `broke`, waits for the notice
    /// that explains it, which may come a moment later.
    async fn print_latest(&mut self, out: &ChannelWriter, terminal: bool, broke: bool) {
        if broke && !self.printed {
            let notice = timeout(NOTICE_TIMEOUT, self.notices.wait_for(Option::is_some));
            if matches!(notice.await, Ok(Ok(_))) {
                self.print(out, terminal).await;
            }
        } else if self.notices.has_changed().unwrap_or_default() {
            self.print(out, terminal).await;
        }
    }

    async fn print(&mut self, out: &ChannelWriter, terminal: bool) {
        let message = self.notices.borrow_and_update().clone();
        if let Some(message) = message {
            self.printed = true;
            out.print(terminal, &message).await;
        }
    }
}

/// Runs a command, shell or file transfer until it ends.
pub(super) async fn run(
    connection: &Connection,
    state: &ChannelState,
    request: SessionRequest,
    kind: SessionKind,
) {
    let Some(login) = connection.login.get() else { return };
    let terminal = request.terminal.is_some();
    let SessionRequest { channel: out, environment, terminal: size, modes } = request;
    let request = CommandRequest { environment, size, modes };
    let ended = run_until(&state.closed, async {
        let mut notices = NoticeFeed { notices: connection.notice.subscribe(), printed: false };
        let end = tokio::select! {
            biased;
            () = connection.revoked.cancelled() => End::Broken("you no longer have access".to_owned()),
            never = notices.print_all(&out, terminal) => never,
            end = execute(connection, login, state, &out, request, kind) => end,
        };
        notices.print_latest(&out, terminal, matches!(end, End::Broken(_))).await;
        match end {
            End::Broken(_) if notices.printed => End::Reported,
            End::Broken(why) => End::Lost(why),
            end => end,
        }
    });
    let exit = match ended.await {
        None => {
            // The client closed the channel, or it was aborted.
            let _ = out.half.close().await;
            return;
        }
        Some(End::Exit(exit)) => exit,
        Some(End::Files) => Exit::Code(0),
        Some(End::Reported) => Exit::Code(i32::from_ne_bytes(EXIT_STATUS_LOST.to_ne_bytes())),
        Some(End::Lost(why) | End::Broken(why)) => {
            run_until(&state.closed, out.print(terminal, &why)).await;
            Exit::Code(i32::from_ne_bytes(EXIT_STATUS_LOST.to_ne_bytes()))
        }
    };
    run_until(&state.closed, out.end(exit)).await;
}

struct CommandRequest {
    environment: BTreeMap<String, String>,
    size: Option<TerminalSize>,
    modes: Vec<(u8, u32)>,
}

async fn execute(
    connection: &Connection,
    login: &Login,
    state: &ChannelState,
    out: &ChannelWriter,
    request: CommandRequest,
    kind: SessionKind,
) -> End {
    let space = match &login.space {
        Ok(space) => space,
        Err(why) => return End::Lost(why.clone()),
    };
    let terminal = request.size.is_some();
    let (lines, mut messages) = mpsc::channel::<String>(PROGRESS_QUEUE_CAPACITY);
    let print = move |line: String| {
        let _ = lines.try_send(line);
    };
    let print_progress = async {
        while let Some(line) = messages.recv().await {
            out.print(terminal, &line).await;
        }
        std::future::pending().await
    };
    let running = async {
        let entry = if terminal { Entry::Interactive } else { Entry::Program };
        if let Err(why) = space.enter(entry, &print).await {
            return End::Lost(why);
        }
        match kind {
            SessionKind::Files => match connector::ready(&**space, &Open::Sftp, &print).await {
                Ok(session) => transfer_files(state, out, session.reader, session.writer).await,
                Err(error) => End::Lost(error.to_string()),
            },
            SessionKind::Command(command) => {
                let mut environment = request.environment;
                match listen::agent(connection, space, &out.handle).await {
                    Ok(socket) => {
                        environment.extend(socket.map(|at| ("SSH_AUTH_SOCK".to_owned(), at)))
                    }
                    Err(error) => print(format!("cannot forward your SSH agent: {error}")),
                }
                let run = CommandSpec {
                    command,
                    environment,
                    // The terminal may have been resized while the space was starting.
                    terminal: request.size.map(|size| state.size.borrow().unwrap_or(size)),
                    modes: request.modes,
                    ..CommandSpec::default()
                };
                match connector::ready(&**space, &Open::Exec(run), &print).await {
                    Ok(session) => run_command(state, out, session.reader, session.writer).await,
                    Err(error) => End::Lost(error.to_string()),
                }
            }
        }
    };
    tokio::select! {
        end = running => match end {
            End::Lost(why) => End::Lost(space.explain(why)),
            End::Broken(why) => End::Broken(space.explain(why)),
            end => end,
        },
        never = print_progress => never,
    }
}

/// Copies the data of a file transfer until the space's SFTP server has ended.
async fn transfer_files(
    state: &ChannelState,
    out: &ChannelWriter,
    mut reader: AgentReader,
    mut writer: AgentWriter,
) -> End {
    let copy_requests = async {
        channel::copy_in(state, &mut writer).await;
        std::future::pending().await
    };
    tokio::select! {
        is_complete = channel::copy_out(out, &mut reader) => match is_complete {
            true => End::Files,
            false => End::Broken("lost the connection to the space's agent".to_owned()),
        },
        never = copy_requests => never,
    }
}

/// Copies a command's input and output until it has ended.
async fn run_command(
    state: &ChannelState,
    out: &ChannelWriter,
    mut reader: AgentReader,
    writer: AgentWriter,
) -> End {
    let copy_output = async {
        loop {
            let frame = wire::read_raw(&mut reader, MAX_AGENT_FRAME).await;
            let message = frame.and_then(|one| one.as_ref().map(FromAgent::from_frame).transpose());
            let sent = match message {
                // The command has closed its outputs, and continues.
                Ok(Some(FromAgent::Stdout(bytes))) if bytes.is_empty() => out.eof().await,
                Ok(Some(FromAgent::Stdout(bytes))) => out.write_stdout(bytes).await,
                Ok(Some(FromAgent::Stderr(bytes))) => out.write_stderr(bytes).await,
                Ok(Some(FromAgent::Exit(exit))) => return End::Exit(exit),
                Ok(Some(FromAgent::Failed(why))) => return End::Lost(why),
                Ok(None) => return connection_lost("the agent closed the stream"),
                Err(wire::Error::Unknown(_)) => continue,
                Err(wire::Error::Stream(error)) => {
                    return match error.get_ref().and_then(|cause| cause.downcast_ref()) {
                        Some(Interruption::Refused(why)) => {
                            End::Broken(format!("cannot reconnect: {why}"))
                        }
                        Some(Interruption::Revoked(why)) => End::Broken(why.clone()),
                        _ => connection_lost(&error.to_string()),
                    };
                }
                Err(error) => return connection_lost(&error.to_string()),
            };
            if let Err(error) = sent {
                return connection_lost(&error.to_string());
            }
        }
    };
    tokio::select! {
        end = copy_output => end,
        never = copy_input(state, writer) => never,
    }
}

fn connection_lost(why: &str) -> End {
    End::Broken(format!(
        "lost the connection to the space's agent ({why}): the command may still be running"
    ))
}

/// Copies input, sizes and signals from the client to the agent. Never returns, even if the agent
/// accepts no more input, because its exit status may still arrive.
async fn copy_input<T>(state: &ChannelState, mut writer: AgentWriter) -> T {
    let mut sizes = state.size.subscribe();
    let mut signals = state.signals();
    let mut ended = false;
    loop {
        let sent = tokio::select! {
            data = state.inbox.next(), if !ended => match data {
                Some(data) => send_input(&mut writer, &data).await,
                None => {
                    ended = true;
                    send(&mut writer, &ToAgent::StdinEof).await
                }
            },
            Ok(()) = sizes.changed() => {
                let size = *sizes.borrow_and_update();
                match size {
                    Some(size) => send(&mut writer, &ToAgent::Resize(size)).await,
                    None => Ok(()),
                }
            }
            Some(signal) = next_signal(&mut signals) => send(&mut writer, &ToAgent::Signal(signal)).await,
        };
        if sent.is_err() {
            return std::future::pending().await;
        }
    }
}

async fn send(writer: &mut AgentWriter, frame: &ToAgent) -> Result<(), wire::Error> {
    wire::write_frame(writer, frame, MAX_AGENT_FRAME).await
}

async fn send_input(writer: &mut AgentWriter, data: &[u8]) -> Result<(), wire::Error> {
    for data in data.chunks(MAX_CHUNK) {
        let empty = ToAgent::Stdin(Bytes::new());
        wire::write_data_frame(writer, &empty, data, MAX_AGENT_FRAME).await?;
    }
    Ok(())
}

async fn next_signal(signals: &mut Option<mpsc::Receiver<i32>>) -> Option<i32> {
    match signals {
        Some(signals) => signals.recv().await,
        None => std::future::pending().await,
    }
}
