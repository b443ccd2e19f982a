//! Sessions: each serves one stream that a server has opened, until it ends.
//!
//! The memory of a session is bounded: a few chunks in each direction, and what QUIC's flow control
//! lets the server send ahead. A slow reader blocks only its own session.

pub(crate) mod connect;
mod datagrams;
mod lasting;
mod listen;
mod ports;
pub(crate) mod queries;
mod run;
mod service;
mod sftp;
mod sockets;
mod terminals;
mod turns;

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use knot_admission::{Admission, Seat};
use knot_protocol::{
    agent::{Answer, CommandSpec, FromAgent, Open, Refusal, files::Request, query::Query},
    clock::Timestamp,
    net::{
        lanes::{self, Opening, Streams, Widenable},
        liveness::PATIENCE,
    },
    wire::{self, MAX_AGENT_FRAME, read_raw, write_frame},
};
use quinn::{RecvStream, SendStream};
use serde::Serialize;
use tokio::{io::AsyncRead, task::spawn_blocking, time::timeout};
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

pub use self::service::serve_command;
pub(crate) use self::sftp::rescue;
pub use self::sftp::{SFTP_ARGUMENT, serve_sftp};
use self::{
    datagrams::exchange, lasting::Kept, listen::Listeners, ports::Ports, queries::Sources,
    sockets::Sockets, terminals::Terminals,
};
use crate::{
    activity::Activity,
    advice,
    children::Children,
    files::Trees,
    process::Control,
    program::CommandContext,
    pulse,
    reception::Reception,
    script::Shell,
    startup::Notice,
    stop_warning,
    stream::{Receiver, Sender},
};

/// Maximum number of simultaneous sessions.
pub const MAX_SESSIONS: usize = 1_000;
/// Maximum number of further sessions that wait.
const MAX_WAITING: usize = 1_000;
/// How long each may wait. A server expects an answer within 12 s.
const MAX_WAIT: Duration = Duration::from_secs(10);
/// How long the last frame of a session may take to reach the server if the agent stops.
const FINAL_FRAME_TIMEOUT: Duration = Duration::from_secs(1);
/// How often to check whether a terminal that waits for the output of `postAttachCommand` has closed.
const OUTPUT_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// All sessions of this agent.
#[derive(Clone, Debug)]
pub struct Sessions(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    context: CommandContext,
    children: Children,
    activity: Activity,
    trees: Trees,
    listeners: Listeners,
    ports: Ports,
    sockets: Sockets,
    terminals: Terminals,
    notice: OnceLock<Notice>,
    reception: OnceLock<Reception>,
    sources: OnceLock<Arc<Sources>>,
    widenable: Widenable,
    kept: Kept,
    slots: Admission<()>,
    tasks: TaskTracker,
    /// Cancelled when the processes of the space get SIGTERM.
    stopping: CancellationToken,
    /// Cancelled when the terminals must close after that.
    closing_terminals: CancellationToken,
    /// Cancelled when the processes of the space have ended.
    shutdown: CancellationToken,
}

/// The server is gone or has violated the protocol, so it can no longer be notified.
struct Disconnected;

impl From<wire::Error> for Disconnected {
    fn from(error: wire::Error) -> Self {
        tracing::debug!(%error, "session stream failed");
        Self
    }
}

impl From<std::io::Error> for Disconnected {
    fn from(error: std::io::Error) -> Self {
        tracing::debug!(%error, "session stream failed");
        Self
    }
}

/// The reason for refusing a session, for programs and for users.
#[derive(Debug)]
struct Refused {
    refusal: Refusal,
    why: String,
}

impl Sessions {
    /// Starts without sessions.
    pub fn new(
        context: CommandContext,
        children: Children,
        activity: Activity,
        trees: Trees,
    ) -> Self {
        Self(Arc::new(Shared {
            context,
            children,
            activity,
            trees,
            listeners: Listeners::default(),
            ports: Ports::default(),
            sockets: Sockets::default(),
            terminals: Terminals::default(),
            notice: OnceLock::new(),
            reception: OnceLock::new(),
            sources: OnceLock::new(),
            stopping: CancellationToken::new(),
            closing_terminals: CancellationToken::new(),
            widenable: Widenable::default(),
            kept: Kept::default(),
            slots: Admission::lasting(MAX_SESSIONS, MAX_WAITING, MAX_WAIT),
            tasks: TaskTracker::new(),
            shutdown: CancellationToken::new(),
        }))
    }

    /// Serves a stream in the background until its session ends.
    pub fn start(&self, send: SendStream, receive: RecvStream) {
        self.start_on_link((send, receive), CancellationToken::new(), TaskTracker::new().token());
    }

    /// Like [`Sessions::start`], on a link whose end cancels `lost`. The session holds `counted`.
    pub(crate) fn start_on_link(
        &self,
        streams: Streams,
        lost: CancellationToken,
        counted: TaskTrackerToken,
    ) {
        let shared = Arc::clone(&self.0);
        self.0.tasks.spawn(async move {
            // There is nobody to notify about a lost stream.
            let _: Result<(), Disconnected> = shared.serve(streams, &lost).await;
            drop(counted);
        });
    }

    /// Shows this notice to users who start a command or a terminal. Only the first call counts.
    pub fn greet_with(&self, notice: Notice) {
        let _ = self.0.notice.set(notice);
    }

    /// Tells a workspace about users who enter, and them about its state. Only the first call counts.
    pub(crate) fn receive_at(&self, reception: Reception) {
        let _ = self.0.reception.set(reception);
    }

    /// Answers queries from these sources. Only the first call counts.
    pub(crate) fn answer_from(&self, sources: Arc<Sources>) {
        let _ = self.0.sources.set(sources);
    }

    /// Refuses new terminals. The viewers of those that end from now on learn that the space stops.
    pub fn announce_stop(&self) {
        self.0.stopping.cancel();
    }

    /// Hangs up all terminals.
    pub fn close_terminals(&self) {
        self.announce_stop();
        self.0.closing_terminals.cancel();
    }

    /// Ends all sessions, and waits for them, for at most `limit`.
    pub async fn end(&self, limit: Duration) {
        self.close_terminals();
        self.0.shutdown.cancel();
        self.0.tasks.close();
        if timeout(limit, self.0.tasks.wait()).await.is_err() {
            tracing::warn!(sessions = self.0.tasks.len(), "sessions did not end in time");
        }
    }
}

impl Shared {
    fn shell(&self) -> Shell {
        Shell { context: self.context.clone(), children: self.children.clone() }
    }

    /// Returns what a user who enters the space now must know about its start.
    fn notice(&self, has_terminal: bool) -> Option<String> {
        let script = || self.notice.get()?.text();
        let of_start = match self.reception.get() {
            Some(reception) => reception.notice(has_terminal, script),
            None => script(),
        };
        let stop = self.sources.get().filter(|_| has_terminal).and_then(|sources| {
            let (space, config) = &sources.stop;
            stop_warning::text(space, &config.borrow().stop?, Timestamp::now())
        });
        let mut all = self.context.closed_directories() + &of_start.unwrap_or_default();
        all.extend(stop);
        // Without a terminal, the reader has just run `knot` or `ssh` on another machine.
        Some(if has_terminal { advice::without_commands(&all) } else { all })
            .filter(|all| !all.is_empty())
    }

    /// Runs `postAttachCommand` for a new terminal, and shows its output there.
    fn attach_terminal(&self, control: &Control) {
        let Some(mut output) = self.reception.get().map(Reception::attach) else { return };
        let control = control.clone();
        tokio::spawn(async move {
            // The first line must not continue the prompt.
            let mut start = "\n";
            while control.is_open_shell() {
                match timeout(OUTPUT_CHECK_INTERVAL, output.next()).await {
                    Ok(Some(text)) => {
                        control
                            .print_at_prompt(&[std::mem::take(&mut start), text.as_str()].concat())
                            .await;
                    }
                    Ok(None) => break,
                    Err(_) => {}
                }
            }
        });
    }

    /// Lists the trees, and adds the pulse.
    async fn list_trees(&self, mut send: Sender) -> Result<(), Disconnected> {
        self.trees.list(&mut send).await?;
        let activity = self.activity.clone();
        let pulse = spawn_blocking(move || pulse::take(&activity)).await.unwrap_or_default();
        Ok(write_frame(&mut send, &pulse, MAX_AGENT_FRAME).await?)
    }

    async fn serve(
        self: &Arc<Self>,
        (send, mut receive): Streams,
        lost: &CancellationToken,
    ) -> Result<(), Disconnected> {
        let slot = self.slots.admit(&[], &knot_admission::Activity::start());
        let mut first = read_first(&mut receive).await?;
        if let First::Lanes(Opening::Lane(lane)) = first {
            drop(slot);
            self.widenable.join(lane, (send, receive)).await;
            return Ok(());
        }
        let (send, mut receive) = lanes::wrap((send, receive));
        if let First::Lanes(Opening::Widenable(id)) = first {
            self.widenable.insert(id, &send);
            first = read_first(&mut receive).await?;
        }
        match first {
            First::Session(open) => {
                let halves = (Sender::Plain(send), Receiver::Plain(receive));
                Box::pin(self.session(*open, slot, halves, lost)).await
            }
            First::Lasting(request) => {
                drop(slot);
                self.carry_lasting(request, send, receive).await
            }
            // An unreadable request does not say which kind of answer it expects. Assume a command,
            // the most common kind.
            First::Unreadable(why) => finish(Sender::Plain(send), &FromAgent::Failed(why)).await,
            First::Lanes(_) => Err(Disconnected),
        }
    }

    /// Serves a session. Waits for a slot, unless it has one.
    async fn session(
        &self,
        open: Open,
        slot: Option<Seat<()>>,
        (send, receive): (Sender, Receiver),
        lost: &CancellationToken,
    ) -> Result<(), Disconnected> {
        let slot = match slot {
            Some(slot) => Ok(slot),
            None => {
                self.shutdown.run_until_cancelled(self.slots.wait(&[])).await.ok_or(Disconnected)?
            }
        };
        let Ok(_slot) = slot else {
            if self.slots.should_warn() {
                tracing::warn!(limit = MAX_SESSIONS, "session refused");
            }
            let why = format!("{MAX_SESSIONS} sessions are open in this space: close some");
            return match open {
                Open::Exec(_) => finish(send, &FromAgent::Failed(why)).await,
                _ => refuse(send, Refused { refusal: Refusal::TooMany, why }).await,
            };
        };
        if matches!(open, Open::Exec(_) | Open::Attach(_) | Open::Sftp | Open::Listen { .. }) {
            self.context.refresh_user().await;
        }
        if let Some(query) = Query::of(&open).zip(self.sources.get()) {
            return self.query(query, send, receive).await;
        }
        // Neither a backup nor a page that lists the terminals may keep an idle space running.
        // A connection counts once it succeeds: a forgotten tab keeps trying to reach a program that has ended.
        if !matches!(
            open,
            Open::Files { .. }
                | Open::Connect(_)
                | Open::Terminals
                | Open::Exec(CommandSpec { unattended: true, .. })
        ) {
            self.activity.touch();
        }
        let is_visit = match &open {
            Open::Exec(spec) => {
                spec.terminal.is_some() || spec.environment.contains_key("SSH_CONNECTION")
            }
            other => matches!(other, Open::Attach(_)),
        };
        let reception = self.reception.get().filter(|_| is_visit);
        // A desktop editor runs many commands over SSH. Terminals attach when they are created.
        let lacks_terminal = matches!(&open, Open::Exec(spec) if spec.terminal.is_none());
        if let Some(reception) = reception.filter(|one| lacks_terminal && !one.has_visitors()) {
            reception.attach();
        }
        let _visit = reception.map(Reception::visit);
        match open {
            Open::Exec(spec) => self.run(&spec, send, receive).await,
            Open::Connect(target) => match self.connect(&target).await {
                Ok(connection) => self.proxy(connection, send, receive).await,
                Err(refused) => refuse(send, refused).await,
            },
            Open::Listen { listener, at, user } => {
                self.listen(listener, at, user, (send, receive)).await
            }
            Open::Accept { listener, connection } => {
                match self.listeners.take(listener, connection) {
                    Some(connection) => self.proxy(connection, send, receive).await,
                    None => {
                        let why = "the connection has been closed or already accepted".to_owned();
                        refuse(send, Refused { refusal: Refusal::NotFound, why }).await
                    }
                }
            }
            Open::Sftp => self.sftp(send, receive).await,
            Open::Datagrams(port) => exchange(port, &self.activity, send, receive).await,
            Open::Terminals => self.list_terminals(send).await,
            Open::Attach(attach) => {
                // The server attaches again over another route.
                let viewed = lost.run_until_cancelled(self.attach(&attach, send, receive));
                viewed.await.unwrap_or(Err(Disconnected))
            }
            Open::Rename { terminal, name } => self.rename_terminal(terminal, &name, send).await,
            Open::End(terminal) => self.end_terminal(terminal, send).await,
            Open::Files { request: Request::Trees, .. } => self.list_trees(send).await,
            Open::Files { request, scope } => {
                let served = self.trees.serve(request, scope, send, receive);
                Ok(self.shutdown.run_until_cancelled(served).await.ok_or(Disconnected)??)
            }
        }
    }
}

/// A frame at the beginning of a stream.
enum First {
    Session(Box<Open>),
    Lanes(Opening),
    Lasting(knot_lasting::Request),
    Unreadable(String),
}

async fn read_first(receive: &mut (impl AsyncRead + Unpin)) -> Result<First, Disconnected> {
    let frame = match timeout(PATIENCE, read_raw(receive, MAX_AGENT_FRAME)).await {
        Ok(Ok(Some(frame))) => frame,
        Ok(Err(wire::Error::Stream(_)) | Ok(None)) => return Err(Disconnected),
        Ok(Err(error)) => return Ok(First::Unreadable(error.to_string())),
        Err(_) => {
            return Ok(First::Unreadable("timed out waiting for the server's request".to_owned()));
        }
    };
    Ok(wire::decode(&frame).map(First::Session).unwrap_or_else(|error| {
        let other = wire::decode(&frame).map(First::Lanes);
        let other = other.or_else(|_| wire::decode(&frame).map(First::Lasting));
        other.unwrap_or_else(|_| First::Unreadable(error.to_string()))
    }))
}

/// Tells the server why its request is refused.
async fn refuse(send: Sender, refused: Refused) -> Result<(), Disconnected> {
    let Refused { refusal, why } = refused;
    finish(send, &Answer::Refused { refusal, why }).await
}

/// Sends the first frame of a session that is not a command.
async fn answer(send: &mut Sender, answer: &Answer) -> Result<(), Disconnected> {
    Ok(write_frame(send, answer, MAX_AGENT_FRAME).await?)
}

/// Sends the last frame, and waits until the server has received it.
async fn finish(mut send: Sender, last: &impl Serialize) -> Result<(), Disconnected> {
    // A lasting stream has a limit of its own, and may be full until its client returns.
    let limit = if send.lasting().is_some() { Duration::MAX } else { PATIENCE };
    let sent = timeout(limit, write_frame(&mut send, last, MAX_AGENT_FRAME));
    sent.await.map_err(|_| Disconnected)??;
    send.finish().map_err(|_| Disconnected)?;
    // Without waiting, an agent that stops now would lose the frame.
    let _ = timeout(FINAL_FRAME_TIMEOUT, send.stopped()).await;
    Ok(())
}
