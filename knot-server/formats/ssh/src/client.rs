//! Serves a client from its greeting to whatever ends its connection.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use russh::{Disconnect, server};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::oneshot,
    time::timeout,
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

use super::{
    connection::Connection, endpoint::Endpoint, handler::Handler, keepalive::Pulse,
    stream::Abortable,
};

/// How long sessions may continue after they were notified that the server is stopping.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a last message to the client may take.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(1);

/// The connection of one client. It runs in tasks of its own, and dropping this value ends it.
pub struct Client {
    connection: Arc<Connection>,
    session: server::RunningSession<Handler>,
    accepted: oneshot::Receiver<()>,
    pulse: Pulse,
    _abort: DropGuard,
}

/// Why an endpoint ends a connection. Each variant contains the message for the user.
#[derive(Debug)]
pub enum Ending {
    /// The user has lost access. No further data passes.
    Revoked(String),
    /// The connection is no longer useful.
    Closed(String),
    /// The endpoint is stopping. Sessions get a few seconds to end.
    Draining(String),
}

impl Client {
    /// Exchanges version strings with a client, and begins the key exchange. `tasks` tracks the connection's channels.
    ///
    /// # Errors
    /// The stream has failed, or the other end does not speak SSH.
    pub async fn greet(
        config: Arc<server::Config>,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        from: SocketAddr,
        endpoint: Arc<dyn Endpoint>,
        tasks: TaskTracker,
    ) -> Result<Self, russh::Error> {
        let abort = CancellationToken::new();
        let guard = abort.clone().drop_guard();
        let connection = Connection::new(endpoint, tasks, from, abort.clone());
        let (accept, accepted) = oneshot::channel();
        let handler = Handler::new(Arc::clone(&connection), accept);
        let pulse = Pulse::default();
        let stream = Abortable::new(pulse.watch(stream), abort);
        let session = server::run_stream(config, stream, handler).await?;
        Ok(Self { connection, session, accepted, pulse, _abort: guard })
    }

    /// Waits until the endpoint has accepted the client. Returns `None` if the client leaves first.
    pub async fn accepted(mut self) -> Option<Self> {
        if (&mut self.accepted).await.is_ok() {
            return Some(self);
        }
        let error = (&mut self.session).await.err();
        tracing::debug!(from = %self.connection.from, ?error, "SSH client left without signing in");
        None
    }

    /// Returns a function that shows a message in all sessions of the connection.
    pub fn notifier(&self) -> impl Fn(String) + Send + Sync + use<> {
        let connection = Arc::clone(&self.connection);
        move |message| connection.notify(message)
    }

    /// Returns a future that asks an accepted client for signs of life, and completes after a minute without any.
    pub fn silence(&self) -> impl Future<Output = ()> + Send + use<> {
        self.pulse.clone().stopped(self.session.handle())
    }

    /// Waits until the client leaves. If `ending` completes first, tells the client why, and disconnects it.
    pub async fn serve_until(mut self, ending: impl Future<Output = Ending>) {
        let (from, handle) = (self.connection.from, self.session.handle());
        let ending = tokio::select! {
            ended = &mut self.session => {
                tracing::debug!(%from, error = ?ended.err(), "SSH connection ended");
                return;
            }
            ending = ending => ending,
        };
        let (why, grace) = match ending {
            Ending::Revoked(why) => {
                self.connection.revoked.cancel();
                (why, GOODBYE_TIMEOUT)
            }
            Ending::Closed(why) => (why, GOODBYE_TIMEOUT),
            Ending::Draining(why) => (why, DRAIN_TIMEOUT),
        };
        self.connection.notify(why.clone());
        if self.connection.is_idle() || timeout(grace, &mut self.session).await.is_err() {
            let disconnected =
                handle.disconnect(Disconnect::ByApplication, why.clone(), String::new());
            let _ = timeout(GOODBYE_TIMEOUT, disconnected).await;
            let _ = timeout(GOODBYE_TIMEOUT, &mut self.session).await;
        }
        tracing::info!(%from, %why, "SSH connection ended by this server");
    }
}
