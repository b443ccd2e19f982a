//! The TCP ports that listeners hold.

use std::{
    future::poll_fn,
    io,
    net::SocketAddr,
    sync::{Arc, Weak},
    task::{Context, Poll},
};

use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use uuid::Uuid;

use super::turns::{Turn, Turns};

/// The ports of all listeners.
#[derive(Debug, Default)]
pub(super) struct Ports(Mutex<Vec<Weak<Port>>>);

#[derive(Debug)]
struct Port {
    /// A socket for each address of the host.
    sockets: Vec<TcpListener>,
    host: String,
    number: u16,
    user: Option<Uuid>,
    turns: Turns,
}

/// One listener's share in a port.
pub(super) struct Claim {
    port: Arc<Port>,
    turn: Turn,
}

impl Ports {
    /// Joins this user's other listeners on an address, if there are any.
    pub(super) fn share(
        &self,
        host: &str,
        number: u16,
        listener: Uuid,
        user: Option<Uuid>,
    ) -> Option<Claim> {
        let wanted = (host, number, Some(user?));
        let is_wanted = |port: &Arc<Port>| (port.host.as_str(), port.number, port.user) == wanted;
        let port = self.0.lock().iter().filter_map(Weak::upgrade).find(is_wanted)?;
        Some(Claim { turn: port.turns.take(listener), port })
    }

    /// Holds a new port for its first listener.
    pub(super) fn hold(
        &self,
        sockets: Vec<TcpListener>,
        host: &str,
        number: u16,
        listener: Uuid,
        user: Option<Uuid>,
    ) -> Claim {
        let (host, turns) = (host.to_owned(), Turns::default());
        let port = Arc::new(Port { sockets, host, number, user, turns });
        let mut all = self.0.lock();
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&port));
        Claim { turn: port.turns.take(listener), port }
    }
}

impl Claim {
    pub(super) fn port(&self) -> u16 {
        self.port.number
    }

    /// Accepts the next connection that arrives while this is the port's newest listener.
    pub(super) async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let any = |context: &mut Context<'_>| {
            let mut polls = self.port.sockets.iter().map(|socket| socket.poll_accept(context));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        };
        self.turn.during(|| poll_fn(any)).await
    }
}
