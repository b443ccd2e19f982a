//! The state of a single SSH connection: its login and its channels.

use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
};

use knot_admission::Seat;
use knot_core::agent::TerminalSize;
use knot_server_state::{access::Caller, app::App};
use parking_lot::Mutex;
use russh::{ChannelId, server};
use tokio::{
    io::DuplexStream,
    sync::{mpsc, watch},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    connector::SpaceConnector,
    inbox::Inbox,
    keys::Permissions,
    limits::{ChannelSeats, Slot},
};

/// Number of signals that wait for a command that is still starting.
const SIGNAL_QUEUE_CAPACITY: usize = 16;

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

/// Starts to serve a connection that arrives through another one.
pub(super) type Nest = fn(&Connection, DuplexStream, Peer);

/// State that the tasks of a connection share.
pub(super) struct Connection {
    weak: Weak<Connection>,
    pub(super) app: App,
    pub(super) config: Arc<server::Config>,
    pub(super) peer: Peer,
    pub(super) login: OnceLock<Login>,
    /// Cancelled to end the entire connection.
    pub(super) abort: CancellationToken,
    /// Cancelled as soon as the user loses access. From then on, no data passes to or from the space.
    pub(super) revoked: CancellationToken,
    /// The latest notice for all sessions of the connection.
    pub(super) notice: watch::Sender<Option<String>>,
    pub(super) seats: ChannelSeats,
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
    /// Serves another connection within this one, for a jump.
    pub(super) nest: Nest,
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
    /// The seat of a session, once its channel is confirmed.
    pub(super) seat: OnceLock<Seat<()>>,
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
    /// Returns the state of a connection on which nothing has happened yet.
    pub(super) fn new(
        app: App,
        config: Arc<server::Config>,
        tasks: TaskTracker,
        peer: Peer,
        abort: CancellationToken,
        nest: Nest,
    ) -> Arc<Self> {
        Arc::new_cyclic(|weak| Self {
            weak: weak.clone(),
            app,
            config,
            seats: ChannelSeats::new(peer.address),
            peer,
            login: OnceLock::new(),
            revoked: abort.child_token(),
            abort,
            notice: watch::Sender::new(None),
            tasks,
            channels: Mutex::default(),
            listeners: Mutex::default(),
            pending_listeners: AtomicUsize::default(),
            forwards_agent: AtomicBool::default(),
            agent_socket: tokio::sync::Mutex::default(),
            has_jumps: AtomicBool::default(),
            nest,
        })
    }

    /// Returns the state of a channel, and creates it if there is none.
    pub(super) fn channel_state(&self, channel: ChannelId) -> Arc<ChannelState> {
        let create = || {
            let (signals, signal_queue) = mpsc::channel(SIGNAL_QUEUE_CAPACITY);
            Arc::new(ChannelState {
                inbox: Inbox::default(),
                seat: OnceLock::new(),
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
    pub(super) async fn space_ended(&self) -> String {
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

    /// Waits until the user loses access, and returns the cause.
    pub(super) async fn access_lost(&self) -> &'static str {
        let Some(login) = self.login.get() else { return std::future::pending().await };
        match &login.space {
            Ok(connector) => login.caller.access_lost(&self.app, connector.space()).await,
            Err(_) => {
                login.caller.credential_revoked(&self.app).await;
                login.caller.why_invalid(&self.app)
            }
        }
    }
}

/// The socket in the space that leads to the client's SSH agent.
pub(super) struct AgentSocket {
    pub(super) path: String,
    /// Cancelled when the socket is gone, because the connection has ended or its route has broken.
    pub(super) ended: CancellationToken,
}
