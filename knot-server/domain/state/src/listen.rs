//! Opens the TCP listeners of a server.

use std::{io, net::SocketAddr};

use knot_core::net::families;
use tokio::net::TcpListener;

/// Number of connections that may wait to be accepted. If the queue overflows, each new client waits
/// a second or longer. Linux also limits it to `net.core.somaxconn`.
const BACKLOG: u16 = 4_096;

/// Like [`TcpListener::bind`], whose queue has only 128 places. `[::]` stands for all addresses of both families.
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    TcpListener::from_std(families::tcp_listener(address, BACKLOG)?)
}
