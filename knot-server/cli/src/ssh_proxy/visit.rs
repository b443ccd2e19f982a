//! The WebSocket over which a server starts the space for the SSH connection, and says when that must end.
//!
//! Channels do not depend on it. If it is lost, it is opened again through any server.

use std::{cell::Cell, collections::BTreeMap, future::pending, time::Duration};

use futures_util::{SinkExt as _, StreamExt as _};
use knot_api::routes::{self, SshEvent, SshRequest};
use knot_lasting::gave_up;
use knot_protocol::backoff::Backoff;
use knot_ssh::{Ending, Entry};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};
use tokio_tungstenite::tungstenite::Message;

use super::{
    remote_space::{BACKOFF, Entering, wait_awake},
    streams::Streams,
};
use crate::{
    client::{Client, Liveness},
    failure::{Exit, Failure},
    lasting::Lasting,
    websocket::{self, WebSocket},
};

/// After this long without a message, the WebSocket counts as lost. Servers ping every 15 s.
const MAX_SILENCE: Duration = Duration::from_secs(35);
/// A WebSocket that has lasted this long has worked. After a shorter one, the next attempt waits longer.
const STABLE: Duration = Duration::from_secs(10);
const GONE: &str = "the space was deleted, or you no longer have access to it";

/// A server's first message.
pub(super) enum Greeting {
    /// The login name refers to the space with this id.
    Found(Box<WebSocket>, String),
    /// It refers to none. Contains the message for the user.
    NotFound(String),
}

/// Opens the WebSocket for a login name.
pub(super) async fn greet(
    client: &Client,
    login: &str,
    query: &[(&str, &str)],
) -> Result<Greeting, Failure> {
    let target = routes::OPEN_SSH.at([login]);
    let mut socket = Box::new(websocket::open(client, &target, query, Liveness::Silent).await?);
    match next_event(&mut socket).await {
        Some(SshEvent::Found { space }) => Ok(Greeting::Found(socket, space)),
        Some(SshEvent::NotFound { message }) => Ok(Greeting::NotFound(message)),
        _ => Err(Failure::unreachable(format!("lost the connection to {}", client.address()))),
    }
}

/// What an SSH connection keeps from one WebSocket to the next.
pub(super) struct Visit<'a> {
    lasting: &'a Lasting,
    /// The id of the space.
    space: &'a str,
    streams: &'a Streams<'a>,
    /// Whether the connection leads to other spaces too. As at a gateway, it then outlasts its own.
    has_jumped: &'a Cell<bool>,
    requests: mpsc::Receiver<Entering>,
    /// The requests without a reply, by their numbers.
    waiting: BTreeMap<u64, Entering>,
    last_id: u64,
    /// The generation with which the connection ends.
    generation: Option<String>,
    /// Shows a notice in all sessions.
    notify: Box<dyn Fn(String)>,
    /// The last notice. Each server repeats it.
    notice: String,
    backoff: Backoff,
}

impl<'a> Visit<'a> {
    pub(super) fn new(
        lasting: &'a Lasting,
        space: &'a str,
        streams: &'a Streams<'a>,
        has_jumped: &'a Cell<bool>,
        requests: mpsc::Receiver<Entering>,
        notify: Box<dyn Fn(String)>,
    ) -> Self {
        Self {
            lasting,
            space,
            streams,
            has_jumped,
            requests,
            waiting: BTreeMap::new(),
            last_id: 0,
            generation: None,
            notify,
            notice: String::new(),
            backoff: BACKOFF,
        }
    }

    /// Serves requests until the connection must end.
    pub(super) async fn follow(mut self, mut socket: Box<WebSocket>) -> Ending {
        let streams = self.streams;
        loop {
            let began = Instant::now();
            let ending = tokio::select! {
                biased;
                ending = self.exchange(socket) => ending,
                // After a sleep, the WebSocket may be dead without a sign. A server knows what has happened.
                () = streams.lost() => None,
            };
            if let Some(ending) = ending {
                return ending;
            }
            if began.elapsed() >= STABLE {
                self.backoff.reset();
            }
            socket = match self.reconnect().await {
                Ok(Some(socket)) => socket,
                Ok(None) if self.has_jumped.get() => break,
                Ok(None) => return Ending::Revoked(GONE.to_owned()),
                Err(ending) => return ending,
            };
        }
        // This fails all requests to enter.
        drop(self);
        pending().await
    }

    /// Uses one WebSocket. Returns `None` once it is lost.
    async fn exchange(&mut self, mut socket: Box<WebSocket>) -> Option<Ending> {
        for (id, request) in &self.waiting {
            socket.send(enter(*id, request)).await.ok()?;
        }
        loop {
            tokio::select! {
                event = next_event(&mut socket) => {
                    if let Some(ending) = self.handle(event?) {
                        return Some(ending);
                    }
                }
                Some(request) = self.requests.recv() => {
                    self.last_id += 1;
                    let message = enter(self.last_id, &request);
                    self.waiting.retain(|_, earlier| !earlier.reply.is_closed());
                    self.waiting.insert(self.last_id, request);
                    socket.send(message).await.ok()?;
                }
            }
        }
    }

    fn handle(&mut self, event: SshEvent) -> Option<Ending> {
        match event {
            SshEvent::Running { generation } => {
                self.generation.get_or_insert(generation);
            }
            SshEvent::Progress { id, message } => {
                self.waiting.get(&id)?.progress.try_send(message).ok();
            }
            SshEvent::Entered { id, failure } => {
                self.waiting.remove(&id)?.reply.send(failure.map_or(Ok(()), Err)).ok();
            }
            SshEvent::Ending { message } if message != self.notice => {
                self.notice.clone_from(&message);
                (self.notify)(message);
            }
            SshEvent::Ended { .. } if self.has_jumped.get() => self.generation = None,
            SshEvent::Ended { message } => return Some(Ending::Closed(message)),
            SshEvent::Revoked { message } => return Some(Ending::Revoked(message)),
            _ => {}
        }
        None
    }

    /// Returns the next WebSocket, or `None` if the space is gone.
    ///
    /// Gives up after the patience of streams, but not while one of them works.
    async fn reconnect(&mut self) -> Result<Option<Box<WebSocket>>, Ending> {
        let (lasting, streams, space) = (self.lasting, self.streams, self.space);
        let mut query = vec![("resumed", "true")];
        query.extend(self.generation.as_deref().map(|generation| ("generation", generation)));
        let (backoff, mut why) = (&mut self.backoff, "no server responds".to_owned());
        let reconnected = async {
            loop {
                sleep(backoff.next_delay()).await;
                match greet(lasting.client(), space, &query).await {
                    Ok(Greeting::Found(socket, _)) => return Ok(Some(socket)),
                    Ok(Greeting::NotFound(_)) => return Ok(None),
                    Err(failure) if failure.exit() == Exit::NotAllowed => {
                        return Err(Ending::Revoked(failure.to_string()));
                    }
                    Err(failure) => why = failure.to_string(),
                }
            }
        };
        let expired = async {
            wait_awake(lasting.patience()).await;
            while streams.is_any_linked() {
                sleep(Duration::from_secs(1)).await;
            }
        };
        let outcome = tokio::select! {
            outcome = reconnected => Some(outcome),
            () = expired => None,
        };
        let why = gave_up(lasting.patience(), &why);
        outcome.unwrap_or_else(|| {
            Err(Ending::Closed(format!("{why}; your commands may still be running")))
        })
    }
}

fn enter(id: u64, request: &Entering) -> Message {
    websocket::text(&SshRequest::Enter { id, terminal: request.entry == Entry::Interactive })
}

/// Returns the next event that this version knows, or `None` if the WebSocket is lost. Safe to cancel.
async fn next_event(socket: &mut WebSocket) -> Option<SshEvent> {
    loop {
        match timeout(MAX_SILENCE, socket.next()).await.ok()??.ok()? {
            Message::Text(json) => {
                if let Ok(event) = serde_json::from_str(json.as_str()) {
                    return Some(event);
                }
            }
            Message::Close(_) => return None,
            _ => {}
        }
    }
}
