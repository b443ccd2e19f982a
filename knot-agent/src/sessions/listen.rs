//! Listeners in the space.
//!
//! The agent notifies the server of each connection, and the server accepts it on a separate
//! stream. So servers open all streams, through whichever relay they use.

use std::{
    collections::HashMap,
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use knot_lasting::Stream;
use knot_protocol::{
    agent::{ACCEPT_QUEUE_CAPACITY, Answer, Incoming, Refusal, Target},
    backoff::Failures,
    net::liveness::PATIENCE,
    wire::{MAX_AGENT_FRAME, write_frame},
};
use parking_lot::Mutex;
use tokio::{
    io::AsyncReadExt as _,
    net::TcpListener,
    sync::{OwnedSemaphorePermit, Semaphore},
    time::sleep,
};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::{
    Disconnected, Refused, Shared, answer,
    connect::{Connection, addresses},
    ports, refuse, sockets,
};
use crate::stream::{Receiver, Sender};

/// The connections that wait to be accepted, by listener and number.
#[derive(Clone, Debug, Default)]
pub(super) struct Listeners(Arc<Mutex<HashMap<Uuid, HashMap<u64, Waiting>>>>);

/// A waiting connection. It closes when dropped.
struct Waiting {
    connection: Connection,
    _deadline: AbortOnDropHandle<()>,
    _place: OwnedSemaphorePermit,
}

impl std::fmt::Debug for Waiting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Waiting")
    }
}

/// The open sockets of a listener.
enum Listener {
    Tcp(ports::Claim),
    Unix(sockets::Claim),
}

impl Listeners {
    /// Takes a waiting connection.
    pub(super) fn take(&self, listener: Uuid, connection: u64) -> Option<Connection> {
        let waiting = self.with(|all| all.get_mut(&listener)?.remove(&connection));
        waiting.map(|waiting| waiting.connection)
    }

    /// Stores a connection until the server accepts it or its time is over. That time stands still while the
    /// listener's stream waits for its client.
    fn store(
        &self,
        listener: Uuid,
        number: u64,
        connection: Connection,
        place: OwnedSemaphorePermit,
        stream: Option<Stream>,
    ) {
        let all = self.clone();
        let deadline = AbortOnDropHandle::new(tokio::spawn(async move {
            let mut seconds = 0;
            while seconds < PATIENCE.as_secs() {
                sleep(Duration::from_secs(1)).await;
                seconds += u64::from(stream.as_ref().and_then(Stream::waited).is_none());
            }
            if all.take(listener, number).is_some() {
                tracing::warn!("forwarded connection closed: the client has not accepted it");
            }
        }));
        let waiting = Waiting { connection, _deadline: deadline, _place: place };
        self.with(|all| all.get_mut(&listener)?.insert(number, waiting));
    }

    fn with<T>(&self, access: impl FnOnce(&mut HashMap<Uuid, HashMap<u64, Waiting>>) -> T) -> T {
        access(&mut self.0.lock())
    }
}

/// Registers a listener, and removes it with its waiting connections when dropped.
struct Registration<'a>(&'a Listeners, Uuid);

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.0.with(|all| all.remove(&self.1));
    }
}

impl Shared {
    /// Listens until the server ends the stream, and notifies the server of each connection.
    pub(super) async fn listen(
        &self,
        id: Uuid,
        at: Target,
        user: Option<Uuid>,
        (mut send, mut receive): (Sender, Receiver),
    ) -> Result<(), Disconnected> {
        let (listener, bound) = match self.bind(&at, id, user).await {
            Ok(bound) => bound,
            Err(refused) => return refuse(send, refused).await,
        };
        let activity = self.activity.through(send.lasting());
        let is_new = self.listeners.with(|all| all.insert(id, HashMap::new()).is_none());
        if !is_new {
            let why = "a listener with this id already exists".to_owned();
            return refuse(send, Refused { refusal: Refusal::Failed, why }).await;
        }
        let _registration = Registration(&self.listeners, id);
        answer(&mut send, &Answer::Listening(bound)).await?;
        let accepted = async {
            let places = Arc::new(Semaphore::new(ACCEPT_QUEUE_CAPACITY));
            for number in 0_u64.. {
                // Further connections wait in the queue of the socket.
                let Ok(place) = Arc::clone(&places).acquire_owned().await else { break };
                let (connection, from) = listener.accept().await;
                self.listeners.store(id, number, connection, place, send.lasting().cloned());
                activity.touch();
                let (host, port) =
                    from.map_or((String::new(), 0), |from| (from.ip().to_string(), from.port()));
                let incoming = Incoming { connection: number, host, port };
                write_frame(&mut send, &incoming, MAX_AGENT_FRAME).await?;
            }
            Ok(())
        };
        let mut byte = [0];
        tokio::select! {
            ended = accepted => ended,
            // The server sends nothing on this stream, so a completed read means that it has ended
            // the stream.
            _ = receive.read_exact(&mut byte) => Ok(()),
            () = self.shutdown.cancelled() => Ok(()),
        }
    }

    /// Listens on `at`, and returns the actual address, with the port or path that was chosen.
    async fn bind(
        &self,
        at: &Target,
        id: Uuid,
        user: Option<Uuid>,
    ) -> Result<(Listener, Target), Refused> {
        let failed = |at: &str, error: &io::Error| Refused {
            refusal: Refusal::Failed,
            why: format!("cannot listen on {at} in this space: {error}"),
        };
        match at {
            Target::Tcp { host, port } => {
                let claim = match self.ports.share(host, *port, id, user) {
                    Some(claim) => claim,
                    None => {
                        let bound = tcp(host, *port).await?;
                        let (listeners, port) =
                            bound.map_err(|error| failed(&format!("{host}:{port}"), &error))?;
                        self.ports.hold(listeners, host, port, id, user)
                    }
                };
                let bound = Target::Tcp { host: host.clone(), port: claim.port() };
                Ok((Listener::Tcp(claim), bound))
            }
            Target::Unix(path) => {
                let claim = self.sockets.claim(path, id, user);
                let claim = claim.and_then(|claim| claim.given_to(self.context.owner()));
                let claim = claim.map_err(|error| failed(path, &error))?;
                let bound = Target::Unix(claim.path().to_string_lossy().into_owned());
                Ok((Listener::Unix(claim), bound))
            }
        }
    }
}

impl Listener {
    /// Accepts the next connection, and returns it with its remote address, if it has one.
    async fn accept(&self) -> (Connection, Option<SocketAddr>) {
        let mut failures = Failures::default();
        loop {
            let accepted = match self {
                Self::Tcp(claim) => {
                    claim.accept().await.map(|(stream, from)| (stream.into(), Some(from)))
                }
                Self::Unix(claim) => claim.accept().await.map(|stream| (stream.into(), None)),
            };
            match accepted {
                Ok(accepted) => return accepted,
                Err(error) => {
                    failures.pause(|| tracing::warn!(%error, "cannot accept a connection")).await;
                }
            }
        }
    }
}

/// Listens on the same port of each address that the host name has in this space.
async fn tcp(host: &str, port: u16) -> Result<io::Result<(Vec<TcpListener>, u16)>, Refused> {
    let addresses = match host {
        "" | "*" => vec![Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()],
        host => addresses(host).await?,
    };
    Ok(async {
        let (mut listeners, mut bound, mut failed) = (Vec::new(), port, None);
        for address in addresses {
            match TcpListener::bind((address, bound)).await {
                Ok(listener) => {
                    bound = listener.local_addr()?.port();
                    listeners.push(listener);
                }
                // An image may support only one address family, and the IPv6 wildcard may already
                // include IPv4.
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        match failed {
            Some(error) if listeners.is_empty() => Err(error),
            _ => Ok((listeners, bound)),
        }
    }
    .await)
}
