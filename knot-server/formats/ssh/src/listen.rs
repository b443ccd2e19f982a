//! Connections out of a space: `-R` with ports and Unix sockets, and the client's SSH agent.
//!
//! A listener whose session has broken is opened again.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use knot_admission::Seat;
use knot_protocol::{
    agent::{Incoming, Open, Target},
    wire::{self, MAX_AGENT_FRAME},
};
use russh::{Disconnect, server::Handle};
use tokio::{sync::oneshot, time::timeout};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{
    agent_sockets,
    channel::{ChannelWriter, pump},
    connection::{AgentSocket, Connection, Listening},
    connector, run_until,
    space::{AgentReader, OpenError, Session, Space},
};

/// How long to block a client's connection for the reply to a request to listen, besides the space's latency.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the path of the socket that leads to the client's SSH agent, if the client has offered
/// that. The first session of a connection creates the socket.
pub(super) async fn agent(
    connection: &Connection,
    space: &Arc<dyn Space>,
    handle: &Handle,
) -> Result<Option<String>, String> {
    if !connection.forwards_agent.load(Relaxed) {
        return Ok(None);
    }
    let mut socket = connection.agent_socket.lock().await;
    if let Some(open) = socket.as_ref().filter(|socket| !socket.ended.is_cancelled()) {
        return Ok(Some(open.path.clone()));
    }
    let listener = agent_sockets::new_listener();
    let open = Open::Listen { listener, at: Target::Unix(String::new()), user: None };
    let opened = connector::ready(&**space, &open, &|_| {}).await;
    let Session { reader, writer, bound, .. } = opened.map_err(|error| error.to_string())?;
    let Some(Target::Unix(path)) = bound else {
        return Err("the agent did not return the path of its socket".to_owned());
    };
    let ended = connection.revoked.child_token();
    let acceptor = ForwardAcceptor {
        space: Arc::clone(space),
        handle: handle.clone(),
        listener,
        forward_to: ForwardTo::Agent,
    };
    let (connection_ref, task_ended) = (connection.downgrade(), ended.clone());
    connection.tasks.spawn(async move {
        if let Some(connection) = connection_ref.upgrade() {
            run_until(&task_ended, acceptor.accept_loop(&connection, reader)).await;
        }
        task_ended.cancel();
        drop(writer);
    });
    *socket = Some(AgentSocket { path: path.clone(), ended });
    Ok(Some(path))
}

/// Listens in the space for the client. Returns the port (0 for a Unix socket), or `None` if the
/// request is refused. Waits only briefly: see [`REPLY_TIMEOUT`].
///
/// The library handles such a request in the connection's only loop, so the reply cannot be sent
/// later. If the space does not listen in time, the reply is a guess. It is positive if the client
/// named the port or path, because the attempt continues. It is negative if the port was to be
/// chosen, because the reply must contain it. If the attempt fails after a positive reply, the
/// sessions of the connection are notified, or the connection is closed if it has none.
pub(super) async fn listen(
    connection: &Arc<Connection>,
    handle: Handle,
    at: Listening,
) -> Option<u32> {
    let login = connection.login.get().filter(|login| login.permissions.ports)?;
    let space = Arc::clone(login.space.as_ref().ok()?);
    let seat = connection.seats.take()?;
    let (target, port) = match &at {
        Listening::Tcp(host, port) => {
            (Target::Tcp { host: host.clone(), port: u16::try_from(*port).ok()? }, *port)
        }
        Listening::Unix(path) => (Target::Unix(path.clone()), 0),
    };
    let any_port = matches!(at, Listening::Tcp(_, 0));
    let ended = connection.revoked.child_token();
    if !any_port && !connection.register_listener(at.clone(), ended.clone()) {
        return None;
    }
    // If an earlier listener is still pending, this one would have to wait for the same reason.
    let wait = if connection.pending_listeners.load(Relaxed) == 0 {
        REPLY_TIMEOUT + space.latency()
    } else {
        Duration::ZERO
    };
    let (reply, receiver) = oneshot::channel();
    let remote = RemoteForward { space, handle, at, target, ended: ended.clone(), _seat: seat };
    connection.tasks.spawn(remote.run(Arc::clone(connection), reply));
    match timeout(wait, receiver).await {
        Ok(reply) => reply.ok().flatten(),
        Err(_) if any_port => {
            ended.cancel();
            None
        }
        Err(_) => Some(port),
    }
}

/// Closes a listener. Returns whether there was one.
pub(super) fn cancel(connection: &Connection, at: &Listening) -> bool {
    let token = connection.listeners.lock().remove(at);
    token.inspect(CancellationToken::cancel).is_some()
}

impl Connection {
    /// Registers the token that closes a listener. Returns `false` if the client already has a
    /// listener on this port or path.
    fn register_listener(&self, at: Listening, ended: CancellationToken) -> bool {
        let mut listeners = self.listeners.lock();
        let is_new = !listeners.contains_key(&at);
        if is_new {
            listeners.insert(at, ended);
        }
        is_new
    }
}

/// Counts a listener that is still being opened, for as long as this value lives.
struct PendingListener<'a>(&'a AtomicUsize);

impl<'a> PendingListener<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Relaxed);
        Self(count)
    }
}

impl Drop for PendingListener<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// A port or socket of the space whose connections go to the client.
struct RemoteForward {
    space: Arc<dyn Space>,
    handle: Handle,
    at: Listening,
    target: Target,
    ended: CancellationToken,
    _seat: Seat<()>,
}

impl RemoteForward {
    async fn run(mut self, connection: Arc<Connection>, reply: oneshot::Sender<Option<u32>>) {
        let ended = self.ended.clone();
        let listener = Uuid::new_v4();
        let open = self.request(listener);
        let pending = PendingListener::new(&connection.pending_listeners);
        let opened = async {
            match connector::ready(&*self.space, &open, &|_| {}).await {
                Err(OpenError::Broken(_)) => connector::reopen(&*self.space, &open).await,
                opened => opened,
            }
        };
        let Some(opened) = run_until(&ended, opened).await else { return };
        drop(pending);
        let opened = match opened {
            Ok(opened) => opened,
            Err(error) => {
                tracing::debug!(from = %connection.from, %error, "SSH remote forwarding failed");
                cancel(&connection, &self.at);
                if reply.send(None).is_err() {
                    self.report_failure(&connection, &error).await;
                }
                return;
            }
        };
        let any_port = matches!(self.at, Listening::Tcp(_, 0));
        let Some(port) = self.record_address(&connection, opened.bound.as_ref()) else { return };
        // If the reply came too late, the client has already been told yes, or no if the port was
        // to be chosen.
        if reply.send(Some(port)).is_err() && any_port {
            cancel(&connection, &self.at);
            return;
        }
        run_until(&ended, self.accept_loop(&connection, listener, opened)).await;
    }

    fn request(&self, listener: Uuid) -> Open {
        Open::Listen { listener, at: self.target.clone(), user: None }
    }

    /// Records the address that the space listens on. Returns the port, or 0 for a Unix socket.
    fn record_address(&mut self, connection: &Connection, bound: Option<&Target>) -> Option<u32> {
        let (Listening::Tcp(address, requested), Some(Target::Tcp { port, .. })) =
            (&self.at, bound)
        else {
            return Some(0);
        };
        let port = u32::from(*port);
        if *requested == 0 {
            let host = address.clone();
            self.target = Target::Tcp { host: host.clone(), port: u16::try_from(port).ok()? };
            self.at = Listening::Tcp(host, port);
            connection.register_listener(self.at.clone(), self.ended.clone()).then_some(port)
        } else {
            Some(port)
        }
    }

    /// Accepts connections for the client. If the session breaks, listens again.
    async fn accept_loop(&self, connection: &Arc<Connection>, listener: Uuid, opened: Session) {
        let (mut listener, mut opened) = (listener, opened);
        loop {
            let Session { reader, writer, .. } = opened;
            let forward_to = match &self.at {
                Listening::Tcp(address, port) => {
                    ForwardTo::Tcp { address: address.clone(), port: *port }
                }
                Listening::Unix(path) => ForwardTo::Unix(path.clone()),
            };
            let (space, handle) = (Arc::clone(&self.space), self.handle.clone());
            let acceptor = ForwardAcceptor { space, handle, listener, forward_to };
            acceptor.accept_loop(connection, reader).await;
            drop(writer);
            listener = Uuid::new_v4();
            opened = match connector::reopen(&*self.space, &self.request(listener)).await {
                Ok(opened) => opened,
                Err(error) => {
                    cancel(connection, &self.at);
                    // When the space stops, all sessions of the connection are notified anyway.
                    if !matches!(error, OpenError::NotRunning(_)) {
                        self.report_failure(connection, &error).await;
                    }
                    return;
                }
            };
        }
    }

    /// Reports that forwarding failed although the client was told that it works.
    async fn report_failure(&self, connection: &Connection, error: &OpenError) {
        let target_name = match &self.at {
            Listening::Tcp(_, port) => format!("port {port}"),
            Listening::Unix(path) => path.clone(),
        };
        let message = format!("cannot forward {target_name} of the space: {error}");
        if connection.is_idle() {
            let ended = self.handle.disconnect(Disconnect::ByApplication, message, String::new());
            let _ = ended.await;
        } else {
            connection.notify(message);
        }
    }
}

/// Destination of the connections that a listener accepts.
#[derive(Clone)]
enum ForwardTo {
    Tcp { address: String, port: u32 },
    Unix(String),
    Agent,
}

/// Accepts the connections of one listener and passes them to the client.
#[derive(Clone)]
struct ForwardAcceptor {
    space: Arc<dyn Space>,
    handle: Handle,
    listener: Uuid,
    forward_to: ForwardTo,
}

impl ForwardAcceptor {
    /// Accepts connections until the listener's stream ends.
    async fn accept_loop(&self, connection: &Arc<Connection>, mut reader: AgentReader) {
        while let Ok(Some(incoming)) =
            wire::read_known_frame::<_, Incoming>(&mut reader, MAX_AGENT_FRAME).await
        {
            // This task must run to its end. If it gave up while a channel is being opened, a
            // refusal from the client would end the entire connection.
            connection.tasks.spawn(self.clone().connect(Arc::clone(connection), incoming));
        }
    }

    /// Passes one connection from the space to the client.
    async fn connect(self, connection: Arc<Connection>, incoming: Incoming) {
        let Some(Some(_seat)) = run_until(&connection.abort, connection.seats.wait()).await else {
            return;
        };
        let (host, port) = (incoming.host, u32::from(incoming.port));
        let opened = match self.forward_to {
            ForwardTo::Tcp { address, port: at } => {
                self.handle.channel_open_forwarded_tcpip(address, at, host, port).await
            }
            ForwardTo::Unix(path) => self.handle.channel_open_forwarded_streamlocal(path).await,
            ForwardTo::Agent => self.handle.channel_open_agent().await,
        };
        let channel = match opened {
            Ok(channel) => channel,
            Err(error) => {
                tracing::debug!(%error, "client refused a connection from its space");
                return;
            }
        };
        let state = connection.channel_state(channel.id());
        let (_, half) = channel.split();
        let out = ChannelWriter::new(half, self.handle);
        let accept = Open::Accept { listener: self.listener, connection: incoming.connection };
        let accepted =
            run_until(&state.closed, connector::ready_in_time(&*self.space, &accept)).await;
        if let Some(Ok(Session { reader, writer, .. })) = accepted {
            run_until(&connection.revoked, pump(&connection, &state, &out, reader, writer)).await;
        }
        let _ = out.half.close().await;
        connection.close_channel(out.half.id());
    }
}
