//! Forwards UDP datagrams to a space. Each local sender has its own WebSocket, so that replies find
//! their way back.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_tungstenite::tungstenite::{Bytes, Message};
use tokio_util::task::AbortOnDropHandle;

use super::{Forwarder, cause};
use knot_api::ports::MAX_DATAGRAM;

/// Maximum number of concurrent senders.
const MAX_SENDERS: usize = 256;

/// How long a sender must have been silent before it makes way. DNS clients use each port only once.
const MIN_SILENCE: Duration = Duration::from_secs(2);

/// Maximum number of datagrams that a sender can queue. Further ones are dropped.
const QUEUE_CAPACITY: usize = 64;

/// Time without datagrams in either direction after which a sender is removed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// A local sender. Dropping it closes its WebSocket.
struct Sender {
    queue: mpsc::Sender<Bytes>,
    last_sent: Instant,
    _task: AbortOnDropHandle<()>,
}

/// Forwards the datagrams that a local socket receives.
pub(super) async fn serve(forwarder: Rc<Forwarder>, socket: UdpSocket, port: u16) {
    let socket = Rc::new(socket);
    let mut senders: HashMap<SocketAddr, Sender> = HashMap::new();
    let mut has_warned = false;
    let mut buffer = vec![0; MAX_DATAGRAM];
    loop {
        let (count, from) = match socket.recv_from(&mut buffer).await {
            Ok(received) => received,
            // An earlier reply could not be delivered. This does not affect other senders.
            Err(_) => continue,
        };
        senders.retain(|_, sender| !sender.queue.is_closed());
        let datagram = Bytes::copy_from_slice(buffer.get(..count).unwrap_or_default());
        if !senders.contains_key(&from) && make_room(&mut senders, Instant::now()) {
            let (queue, datagrams) = mpsc::channel(QUEUE_CAPACITY);
            let (forwarder, socket) = (Rc::clone(&forwarder), Rc::clone(&socket));
            let task = tokio::task::spawn_local(async move {
                if let Err(reason) =
                    forward_sender(&forwarder, &socket, from, port, datagrams).await
                {
                    forwarder.report_error(port, &reason);
                }
            });
            let task = AbortOnDropHandle::new(task);
            senders.insert(from, Sender { queue, last_sent: Instant::now(), _task: task });
        }
        if let Some(sender) = senders.get_mut(&from) {
            sender.last_sent = Instant::now();
            // If the queue is full, the datagram is lost, as UDP allows.
            let _ = sender.queue.try_send(datagram);
        } else if !has_warned {
            has_warned = true;
            let why = format!("{MAX_SENDERS} local sockets are sending at once; use fewer");
            forwarder.report_error(port, &why);
        }
    }
}

/// Returns whether another sender fits. At the limit, removes the one that has been silent the longest.
fn make_room(senders: &mut HashMap<SocketAddr, Sender>, now: Instant) -> bool {
    if senders.len() < MAX_SENDERS {
        return true;
    }
    let oldest = senders.iter().map(|(from, sender)| (sender.last_sent, *from)).min();
    oldest.is_some_and(|(sent, from)| now >= sent + MIN_SILENCE && senders.remove(&from).is_some())
}

/// Forwards the datagrams of one sender until it is idle or the connection is lost. Its next
/// datagram opens a new one.
async fn forward_sender(
    forwarder: &Forwarder,
    socket: &UdpSocket,
    from: SocketAddr,
    port: u16,
    mut datagrams: mpsc::Receiver<Bytes>,
) -> Result<(), String> {
    let open = || forwarder.open_datagrams(port);
    let opened = forwarder.retry(open).await;
    let opened = opened.map_err(|failure| failure.to_string())?;
    let (mut sink, mut stream) = opened.split();
    loop {
        let both = async {
            tokio::select! {
                datagram = datagrams.recv() => match datagram {
                    Some(datagram) => sink.send(Message::Binary(datagram)).await.map_err(|error| cause(&error)),
                    None => Ok(()),
                },
                message = stream.next() => match message {
                    Some(Ok(Message::Binary(datagram))) => {
                        let _ = socket.send_to(&datagram, from).await;
                        Ok(())
                    }
                    Some(Ok(Message::Close(frame))) => {
                        let reason = frame.map(|frame| frame.reason.to_string()).unwrap_or_default();
                        Err(format!("the server closed the connection: {reason}"))
                    }
                    Some(Ok(_)) => Ok(()),
                    Some(Err(error)) => Err(format!("the connection to the server was lost: {}", cause(&error))),
                    None => Err("the connection to the server was lost".to_owned()),
                },
            }
        };
        match timeout(IDLE_TIMEOUT, both).await {
            Ok(result) => result?,
            Err(_) => {
                sink.close().await.ok();
                return Ok(());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_silent_sender_makes_way() {
        let now = Instant::now();
        let sender = |port: u16| {
            let task = AbortOnDropHandle::new(tokio::spawn(async {}));
            let sender = Sender { queue: mpsc::channel(1).0, last_sent: now, _task: task };
            (SocketAddr::from(([127, 0, 0, 1], port)), sender)
        };
        let mut senders: HashMap<_, _> = (1..).take(MAX_SENDERS).map(sender).collect();
        assert!(!make_room(&mut senders, now));
        assert!(make_room(&mut senders, now + MIN_SILENCE));
        assert_eq!(senders.len(), MAX_SENDERS - 1);
    }
}
