//! The state of a single SSH connection: its login and its channels.

use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicUsize},
    },
    time::Duration,
};

use knot_admission::Seat;
use knot_protocol::agent::TerminalSize;
use parking_lot::Mutex;
use russh::ChannelId;
use tokio::sync::{mpsc, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    endpoint::{Endpoint, Login},
    inbox::Inbox,
    seats::ChannelSeats,
};

/// Number of signals that wait for a command that is still starting.
const SIGNAL_QUEUE_CAPACITY: usize = 16;

/// State that the tasks of a connection share.
pub(super) struct Connection {
    weak: Weak<Connection>,
    pub(super) endpoint: Arc<dyn Endpoint>,
    /// Address of the client's machine.
    pub(super) from: SocketAddr,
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
        endpoint: Arc<dyn Endpoint>,
        tasks: TaskTracker,
        from: SocketAddr,
        abort: CancellationToken,
    ) -> Arc<Self> {
        Arc::new_cyclic(|weak| Self {
            weak: weak.clone(),
            endpoint,
            from,
            seats: ChannelSeats::new(from),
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

    /// Returns how long the endpoint waits for a server.
    pub(super) fn patience(&self) -> Duration {
        let space = self.login.get().and_then(|login| login.space.as_ref().ok());
        space.map(|space| space.patience()).unwrap_or_default()
    }
}

/// The socket in the space that leads to the client's SSH agent.
pub(super) struct AgentSocket {
    pub(super) path: String,
    /// Cancelled when the socket is gone, because the connection has ended or its route has broken.
    pub(super) ended: CancellationToken,
}
