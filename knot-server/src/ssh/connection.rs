//! A single SSH connection: its login, its channels, and what ends it.

use std::{
    borrow::Cow,
    collections::HashMap,
    net::SocketAddr,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use knot_core::agent::TerminalSize;
use parking_lot::Mutex;
use russh::{ChannelId, Disconnect, server};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{Semaphore, mpsc, oneshot, watch},
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    connector::SpaceConnector, handler::Handler, inbox::Inbox, keys::Permissions, limits::Slot,
    listen::AgentSocket, stream::Abortable,
};
use crate::{
    access::Caller,
    app::{App, DrainReason},
};

/// How long a client may take to sign in.
const SIGN_IN_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of open channels, listeners and forwarded connections.
const MAX_CHANNELS: usize = 256;
/// Number of signals that wait for a command that is still starting.
const SIGNAL_QUEUE_CAPACITY: usize = 16;
/// How long sessions may continue after they were notified that the server is stopping.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a last message to the client may take.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(1);

const STOPPING: &str = "this server is stopping: connect again to reach another one";
const REMOVED: &str = "this server was removed from its cluster: connect to another one";
const ACCESS_REVOKED: &str =
    "your key was removed or has expired, or the space is no longer shared with you";

/// The client of a connection.
pub(super) struct Peer {
    /// Address of the client's machine.
    pub(super) address: SocketAddr,
    /// The target space of a jump through another connection.
    pub(super) jumped: Option<String>,
    /// Number of connections that this one is nested in.
    pub(super) depth: usize,
    /// Slot among the connections that have not signed in.
    pub(super) slot: Option<Slot>,
}

/// The signed-in user, and the space to connect to.
pub(super) struct Login {
    pub(super) caller: Caller,
    /// The space, or a message why there is none.
    pub(super) space: Result<SpaceConnector, String>,
    pub(super) permissions: Permissions,
}

/// State that the tasks of a connection share.
pub(super) struct Connection {
    weak: Weak<Connection>,
    pub(super) app: App,
    pub(super) config: Arc<server::Config>,
    pub(super) peer: Peer,
    pub(super) login: OnceLock<Login>,
    /// Cancelled to end the entire connection.
    pub(super) abort: CancellationToken,
    /// The latest notice for all sessions of the connection.
    pub(super) notice: watch::Sender<Option<String>>,
    pub(super) permits: Arc<Semaphore>,
    pub(super) tasks: TaskTracker,
    channels: Mutex<HashMap<ChannelId, Arc<ChannelState>>>,
    /// Tokens that close the listeners, by requested address.
    pub(super) listeners: Mutex<HashMap<Listening, CancellationToken>>,
    /// Number of listeners that are still being opened.
    pub(super) pending_listeners: AtomicUsize,
    /// Whether the client has offered its SSH agent. All later sessions get it.
    pub(super) forwards_agent: AtomicBool,
    /// The socket of that agent in the space. It lives as long as the connection.
    pub(super) agent_socket: tokio::sync::Mutex<Option<AgentSocket>>,
    /// Whether other connections are nested in this one. It may then outlive its space.
    pub(super) has_jumps: AtomicBool,
}

/// Address that a client has asked the space to listen on.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Listening {
    Tcp(String, u32),
    Unix(String),
}

/// State of a channel, shared by the library's callbacks and the channel's task.
pub(super) struct ChannelState {
    pub(super) inbox: Inbox,
    /// Cancelled when the channel or the connection closes.
    pub(super) closed: CancellationToken,
    pub(super) size: watch::Sender<Option<TerminalSize>>,
    signals: mpsc::Sender<i32>,
    signal_queue: Mutex<Option<mpsc::Receiver<i32>>>,
}

impl ChannelState {
    /// Queues a signal for the command. Drops it if the queue is full.
    pub(super) fn signal(&self, signal: i32) {
        let _ = self.signals.try_send(signal);
    }

    /// Returns the queued signals. Only the first caller gets them.
    pub(super) fn signals(&self) -> Option<mpsc::Receiver<i32>> {
        self.signal_queue.lock().take()
    }
}

impl Connection {
    /// Returns the state of a channel, and creates it if there is none.
    pub(super) fn channel_state(&self, channel: ChannelId) -> Arc<ChannelState> {
        let create = || {
            let (signals, signal_queue) = mpsc::channel(SIGNAL_QUEUE_CAPACITY);
            Arc::new(ChannelState {
                inbox: Inbox::default(),
                closed: self.abort.child_token(),
                size: watch::Sender::new(None),
                signals,
                signal_queue: Mutex::new(Some(signal_queue)),
            })
        };
        self.with_channels(|channels| Arc::clone(channels.entry(channel).or_insert_with(create)))
    }

    /// Returns the state of a channel, if the channel is open.
    pub(super) fn open_channel_state(&self, channel: ChannelId) -> Option<Arc<ChannelState>> {
        self.with_channels(|channels| channels.get(&channel).cloned())
    }

    /// Removes the state of a channel that was closed.
    pub(super) fn close_channel(&self, channel: ChannelId) {
        if let Some(channel_state) = self.with_channels(|channels| channels.remove(&channel)) {
            channel_state.inbox.end();
            channel_state.closed.cancel();
        }
    }

    /// Whether the inbox of any channel is full.
    pub(super) fn is_full(&self) -> bool {
        self.with_channels(|channels| {
            channels.values().any(|channel_state| channel_state.inbox.is_full())
        })
    }

    /// Returns a weak reference, for tasks that must not keep the connection alive.
    pub(super) fn downgrade(&self) -> Weak<Self> {
        self.weak.clone()
    }

    /// Whether no channel is open.
    pub(super) fn is_idle(&self) -> bool {
        self.with_channels(|channels| channels.is_empty())
    }

    fn with_channels<T>(
        &self,
        access: impl FnOnce(&mut HashMap<ChannelId, Arc<ChannelState>>) -> T,
    ) -> T {
        access(&mut self.channels.lock())
    }

    /// Notifies all sessions of the connection.
    pub(super) fn notify(&self, message: String) {
        self.notice.send_replace(Some(message));
    }

    /// Waits until the generation of the space that this connection uses has ended, and returns
    /// what happened to it. Notifies the sessions as soon as it is about to end.
    async fn space_ended(&self) -> String {
        let Some(Ok(connector)) = self.login.get().map(|login| &login.space) else {
            return std::future::pending().await;
        };
        let outcome = connector.run_ended(|message| self.notify(message)).await;
        if self.has_jumps.load(Relaxed) {
            // Sessions in the space end by themselves.
            return std::future::pending().await;
        }
        outcome
    }

    /// Waits until the user loses access.
    async fn access_lost(&self) {
        let Some(login) = self.login.get() else { return std::future::pending().await };
        match &login.space {
            Ok(connector) => login.caller.access_revoked(&self.app, connector.space()).await,
            Err(_) => login.caller.credential_revoked(&self.app).await,
        }
    }
}

/// Serves one connection until it ends. Returns a boxed future, because connections can be nested.
pub(super) fn serve<S>(
    app: App,
    config: Arc<server::Config>,
    tasks: TaskTracker,
    stream: S,
    peer: Peer,
) -> BoxFuture<'static, ()>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    Box::pin(async move {
        let from = peer.address;
        let mut peer = peer;
        let slot = peer.slot.take();
        let abort = CancellationToken::new();
        let _abort_on_drop = abort.clone().drop_guard();
        let connection = Arc::new_cyclic(|weak| Connection {
            weak: weak.clone(),
            app,
            config,
            peer,
            login: OnceLock::new(),
            abort: abort.clone(),
            notice: watch::Sender::new(None),
            permits: Arc::new(Semaphore::new(MAX_CHANNELS)),
            tasks,
            channels: Mutex::default(),
            listeners: Mutex::default(),
            pending_listeners: AtomicUsize::default(),
            forwards_agent: AtomicBool::default(),
            agent_socket: tokio::sync::Mutex::default(),
            has_jumps: AtomicBool::default(),
        });
        let (signed_in, login) = oneshot::channel();
        let handler = Handler::new(Arc::clone(&connection), signed_in);
        let stream = Abortable::new(stream, abort);
        let config = Arc::clone(&connection.config);
        let started = timeout(SIGN_IN_TIMEOUT, async {
            let session = server::run_stream(config, stream, handler).await?;
            Ok::<_, russh::Error>((session, login))
        });
        match started.await {
            Ok(Ok((session, login))) => supervise(&connection, session, login, slot).await,
            Ok(Err(error)) => tracing::debug!(%from, %error, "SSH handshake failed"),
            Err(_) => tracing::debug!(%from, "SSH handshake timed out"),
        }
    })
}

async fn supervise(
    connection: &Connection,
    session: server::RunningSession<Handler>,
    login: oneshot::Receiver<()>,
    slot: Option<Slot>,
) {
    let from = connection.peer.address;
    let handle = session.handle();
    tokio::pin!(session);
    tokio::select! {
        ended = &mut session => {
            tracing::debug!(%from, error = ?ended.err(), "SSH client left without signing in");
            return;
        }
        login = timeout(SIGN_IN_TIMEOUT, login) => if !matches!(login, Ok(Ok(()))) {
            tracing::debug!(%from, "SSH sign-in timed out");
            return;
        },
    }
    drop(slot);
    let _counted = crate::metrics::METRICS.ssh_connections.enter();
    let (why, grace): (Cow<'static, str>, _) = tokio::select! {
        ended = &mut session => {
            tracing::debug!(%from, error = ?ended.err(), "SSH connection ended");
            return;
        }
        drain_reason = connection.app.drained() => match drain_reason {
            DrainReason::Stopping => (STOPPING.into(), DRAIN_TIMEOUT),
            DrainReason::Removed => (REMOVED.into(), GOODBYE_TIMEOUT),
        },
        () = connection.access_lost() => (ACCESS_REVOKED.into(), GOODBYE_TIMEOUT),
        why = connection.space_ended() => (why.into(), GOODBYE_TIMEOUT),
    };
    connection.notify(why.to_string());
    if connection.is_idle() || timeout(grace, &mut session).await.is_err() {
        let disconnected =
            handle.disconnect(Disconnect::ByApplication, why.to_string(), String::new());
        let _ = timeout(GOODBYE_TIMEOUT, disconnected).await;
        let _ = timeout(GOODBYE_TIMEOUT, &mut session).await;
    }
    tracing::info!(%from, %why, "SSH connection ended by this server");
}
