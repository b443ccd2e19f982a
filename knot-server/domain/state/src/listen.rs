//! Opens the TCP listeners of a server.

use std::{io, net::SocketAddr};

use tokio::net::{TcpListener, TcpSocket};

/// Number of connections that may wait to be accepted. If the queue overflows, each new client waits
/// a second or longer. Linux also limits it to `net.core.somaxconn`.
const BACKLOG: u32 = 4_096;

/// Like [`TcpListener::bind`], whose queue has only 128 places.
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}
