//! Serves HTTP on a listener, with limits on connections, requests and shutdown.
//!
//! No client, which means no address, can take all connections and requests. The requests of a
//! trusted proxy count for the clients that it names, and its connections only for the total.

mod connection;
mod open_files;
mod uploads;
mod windows;

use std::{io, net::SocketAddr, sync::Arc};

use axum::Router;
use knot_core::{backoff::Failures, net::families::canonical};
use knot_server_monitoring::health::Health;
use knot_server_state::auth::Network;
use rustix::net::{SocketFlags, accept_with};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::connection::Listener;
pub(crate) use self::uploads::Upload;

/// Maximum number of open connections and concurrent requests of a listener. Requests to ports of
/// spaces have a lower limit of their own, so they leave room for knot's pages and API.
const CAPACITY: usize = 8_192;
/// Maximum number of them for one client. An office may share one address.
const MAX_PER_CLIENT: usize = 2_048;

/// Serves plain HTTP until `stop` is cancelled. Returns once all connections have ended, at most
/// ten seconds later.
///
/// Streams end when the `drain` token of their [`App`](knot_server_state::app::App) is cancelled.
pub async fn serve(listener: TcpListener, router: Router, stop: CancellationToken) {
    serve_with(listener, None, Vec::new(), Health::default(), router, stop).await;
}

/// Like [`serve`], but with TLS if `tls` is set, and with proxies that may name their clients.
pub async fn serve_with(
    listener: TcpListener,
    tls: Option<TlsAcceptor>,
    proxies: Vec<Network>,
    health: Health,
    router: Router,
    stop: CancellationToken,
) {
    open_files::raise_limit();
    let shared = Arc::new(Listener::new(tls, proxies, health, router, stop.clone()));
    let (connections, mut failures) = (TaskTracker::new(), Failures::default());
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        let (stream, peer) = match accepted {
            Ok((stream, peer)) => (stream, canonical(peer)),
            Err(error) => {
                failures.pause(|| tracing::warn!(%error, "accepting a connection failed")).await;
                continue;
            }
        };
        connections.spawn(Arc::clone(&shared).serve(stream, peer));
    }
    // Closing the listener would reset the connections that the kernel has already accepted.
    for _ in 0..CAPACITY {
        let Ok((stream, peer)) = accept_waiting(&listener) else { break };
        connections.spawn(Arc::clone(&shared).serve(stream, peer));
    }
    drop(listener);
    connections.close();
    connections.wait().await;
}

/// Accepts a connection without waiting, even if the runtime has not noticed it yet.
fn accept_waiting(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    let socket = accept_with(listener, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)?;
    let stream = TcpStream::from_std(socket.into())?;
    stream.peer_addr().map(|peer| (stream, canonical(peer)))
}
