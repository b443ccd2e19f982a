//! Serves a connection from its handshake to whatever ends it.

use std::{borrow::Cow, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use knot_server_state::app::{App, DrainReason};
use russh::{Disconnect, server};
use tokio::{
    io::{AsyncRead, AsyncWrite, DuplexStream},
    sync::oneshot,
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    connection::{Connection, Peer},
    handler::Handler,
    limits::Slot,
    stream::Abortable,
};

/// How long a client may take to sign in.
const SIGN_IN_TIMEOUT: Duration = Duration::from_secs(20);
/// How long sessions may continue after they were notified that the server is stopping.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a last message to the client may take.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(1);
const STOPPING: &str = "this server is stopping: connect again to reach another one";
const REMOVED: &str = "this server was removed from its cluster: connect to another one";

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
        let connection = Connection::new(app, config, tasks, peer, abort.clone(), nest);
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

fn nest(outer: &Connection, stream: DuplexStream, peer: Peer) {
    let (app, config) = (outer.app.clone(), Arc::clone(&outer.config));
    outer.tasks.spawn(serve(app, config, outer.tasks.clone(), stream, peer));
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
    let _counted = knot_server_monitoring::metrics::METRICS.ssh_connections.enter();
    let (why, grace): (Cow<'static, str>, _) = tokio::select! {
        ended = &mut session => {
            tracing::debug!(%from, error = ?ended.err(), "SSH connection ended");
            return;
        }
        drain_reason = connection.app.drained() => match drain_reason {
            DrainReason::Stopping => (STOPPING.into(), DRAIN_TIMEOUT),
            DrainReason::Removed => (REMOVED.into(), GOODBYE_TIMEOUT),
        },
        why = connection.access_lost() => {
            connection.revoked.cancel();
            (why.into(), GOODBYE_TIMEOUT)
        }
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
