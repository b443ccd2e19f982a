//! An SFTP session: matches responses to requests. Several requests may be under way.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use knot_protocol::sftp::{Request, Response, VERSION, read_packet};
use tokio::io::AsyncWriteExt;

use super::error::Error;
use crate::byte_stream::ByteStream;
use crate::carrier::Carrier;
use crate::failure::Failure;

/// Time limit for sending or receiving a packet: long enough for a slow disk or connection.
/// The wait for a resume does not count.
const PACKET_TIMEOUT: Duration = Duration::from_secs(120);

/// A request whose response has not been taken yet.
#[derive(Debug)]
pub(super) struct Pending(u32);

pub(super) struct Session {
    stream: ByteStream,
    next_id: u32,
    /// The ids of pending requests, with the responses that have arrived.
    pending: BTreeMap<u32, Option<Response>>,
}

impl Session {
    /// Creates a session. Its first request must be [`Request::Init`], whose id is the version.
    pub(super) fn new(stream: ByteStream) -> Self {
        Self { stream, next_id: VERSION, pending: BTreeMap::new() }
    }

    /// Sends a request, and waits for its response.
    pub(super) async fn call(&mut self, request: Request) -> Result<Response, Error> {
        let pending = self.send(request).await?;
        self.receive(pending).await
    }

    pub(super) async fn send(&mut self, request: Request) -> Result<Pending, Error> {
        let id = self.next_id;
        self.next_id = id.wrapping_add(1);
        self.pending.insert(id, None);
        let ByteStream { writer, carrier, .. } = &mut self.stream;
        let sent = async {
            writer.write_all(&request.encode(id)).await?;
            writer.flush().await
        };
        in_time(carrier, sent).await?;
        Ok(Pending(id))
    }

    pub(super) async fn receive(&mut self, Pending(id): Pending) -> Result<Response, Error> {
        while self.pending.get(&id) == Some(&None) {
            let packet =
                in_time(&self.stream.carrier, read_packet(&mut self.stream.reader)).await?;
            let (answered, response) = Response::decode(packet).map_err(|_| Error::invalid())?;
            match (self.pending.get_mut(&answered), response) {
                (Some(slot @ None), Some(response)) => *slot = Some(response),
                _ => return Err(Error::invalid()),
            }
        }
        self.pending.remove(&id).flatten().ok_or_else(Error::invalid)
    }

    /// Waits for all pending requests, and discards their responses.
    pub(super) async fn discard_pending(&mut self) -> Result<(), Error> {
        while let Some((&id, _)) = self.pending.first_key_value() {
            self.receive(Pending(id)).await?;
        }
        Ok(())
    }
}

async fn in_time<T>(
    carrier: &Carrier,
    transfer: impl Future<Output = io::Result<T>>,
) -> Result<T, Error> {
    let reason = tokio::select! {
        biased;
        transferred = transfer => match transferred {
            Ok(value) => return Ok(value),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => return Err(Error::invalid()),
            Err(_) => "lost the connection to the space",
        },
        () = carrier.sleep_while_connected(PACKET_TIMEOUT) => "the space does not respond",
    };
    let message = format!("cannot finish the copy: {reason}; repeat the command to resume");
    Err(Error::Lost(Failure::operation(message)))
}
