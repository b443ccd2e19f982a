//! Forwards UDP datagrams to a space. Each local sender has its own WebSocket, so that replies find
//! their way back.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::{Bytes, Message};

use super::{Forwarder, Liveness, cause};
use knot_api::ports::MAX_DATAGRAM;
use knot_api::routes;

/// Maximum number of concurrent senders. Datagrams from further ones are dropped.
const MAX_SENDERS: usize = 256;

/// Maximum number of datagrams that a sender can queue. Further ones are dropped.
const QUEUE_CAPACITY: usize = 64;

/// Time without datagrams in either direction after which a sender is removed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Forwards the datagrams that a local socket receives.
pub(super) async fn serve(forwarder: Rc<Forwarder>, socket: UdpSocket, port: u16) {
    let socket = Rc::new(socket);
    let mut senders: HashMap<SocketAddr, mpsc::Sender<Bytes>> = HashMap::new();
    let mut buffer = vec![0; MAX_DATAGRAM];
    loop {
        let (count, from) = match socket.recv_from(&mut buffer).await {
            Ok(received) => received,
            // An earlier reply could not be delivered. This does not affect other senders.
            Err(_) => continue,
        };
        senders.retain(|_, queue| !queue.is_closed());
        let datagram = Bytes::copy_from_slice(buffer.get(..count).unwrap_or_default());
        if !senders.contains_key(&from) && senders.len() < MAX_SENDERS {
            let (queue, datagrams) = mpsc::channel(QUEUE_CAPACITY);
            senders.insert(from, queue);
            let (forwarder, socket) = (Rc::clone(&forwarder), Rc::clone(&socket));
            tokio::task::spawn_local(async move {
                if let Err(reason) =
                    forward_sender(&forwarder, &socket, from, port, datagrams).await
                {
                    forwarder.report_error(port, &reason);
                }
            });
        }
        if let Some(queue) = senders.get(&from) {
            // If the queue is full, the datagram is lost, as UDP allows.
            let _ = queue.try_send(datagram);
        }
    }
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
    let opened = forwarder.open(routes::EXCHANGE_DATAGRAMS, port, Liveness::Silent).await;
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
