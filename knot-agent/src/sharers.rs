//! Finds out which of the services at one address holds a socket.
//!
//! Only a service's own container shows its processes. So a *sharer*, a service at the address of another container,
//! has an attendant on an abstract Unix socket. That belongs to the network namespace, and takes no port. The attendant
//! reads nothing there. It writes the inodes of its service's listening sockets, each as `u64`, and closes.

use std::{
    io,
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{SocketAddr, UnixListener},
    },
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
    time::{sleep, timeout},
};

/// How long an attendant may take. A backup pauses services, and users wait for the list of ports.
pub(crate) const PATIENCE: Duration = Duration::from_millis(400);
/// Maximum number of sockets that are read from one attendant.
const MAX_SOCKETS: usize = 4_096;
/// The pause after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Creates the socket of an attendant.
pub(crate) fn bind(name: &str) -> io::Result<UnixListener> {
    UnixListener::bind_addr(&SocketAddr::from_abstract_name(name)?)
}

/// Gives each connection the inodes that `held` returns then.
pub(crate) async fn serve(listener: UnixListener, held: impl Fn() -> Vec<u64>) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let listener = tokio::net::UnixListener::from_std(listener)?;
    loop {
        let Ok((mut stream, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let response = Vec::from_iter(held().into_iter().flat_map(u64::to_be_bytes));
        timeout(PATIENCE, stream.write_all(&response)).await.ok();
    }
}

/// Returns the inodes that the attendant on this socket reports in time.
pub(crate) async fn ask(name: &str) -> Vec<u64> {
    let mut inodes = Vec::new();
    let read = async {
        let mut stream = UnixStream::connect(format!("\0{name}")).await.ok()?;
        while inodes.len() < MAX_SOCKETS {
            inodes.push(stream.read_u64().await.ok()?);
        }
        Some(())
    };
    timeout(PATIENCE, read).await.ok();
    inodes
}
