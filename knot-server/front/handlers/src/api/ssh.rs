//! SSH connections that end on the user's machine: all that a gateway does for a connection, except for its channels.
//!
//! The WebSocket carries no data. If it is lost, the client opens another one, and its channels notice nothing.

#![allow(unused_qualifications, reason = "utoipa's macro produces them for handlers with a query")]

use axum::{
    extract::{
        State,
        ws::{Message, WebSocket},
    },
    response::Response,
};
use bytes::Bytes;
use futures_util::{
    SinkExt as _, StreamExt as _,
    stream::{FuturesUnordered, SplitSink, SplitStream},
};
use knot_api::routes::{SshEvent, SshRequest};
use knot_core::generation::Generation;
use knot_server_http::http::extract::{PathParam, QueryParams};
use knot_server_monitoring::{activity::notes::note_entry, metrics::METRICS};
use knot_server_ssh::{Entry, RunChange, SpaceConnector, host_key_line};
use knot_server_state::{
    access::{Caller, permissions::scope_to_see},
    app::App,
    problem::{Code, Problem},
};
use serde::Deserialize;
use tokio::{sync::mpsc, time::timeout};
use utoipa::IntoParams;

use super::websocket::{CLOSE_TIMEOUT, IDLE_TIMEOUT, PING_INTERVAL, Upgrade};
use crate::api::endpoint::handlers;

handlers! {
    /// Follows an SSH connection that ends on the user's machine, over a WebSocket.
    ///
    /// The client's text messages are `SshRequest`s, and the server's are `SshEvent`s. Each channel of the connection
    /// is a lasting stream of its own. After a lost WebSocket, open another one with `resumed` and `generation`.
    OPEN_SSH => open { responses((status = 101)), params(SshQuery) }
}

/// Maximum size of a message, in bytes.
const MAX_MESSAGE: usize = 64 << 10;
/// Maximum number of requests to enter that wait. A connection has up to 256 channels.
const MAX_WAITING: usize = 512;
/// How many events may wait for the client. Further progress and notices are dropped.
const EVENT_QUEUE_CAPACITY: usize = 1_024;

type Sink = SplitSink<WebSocket, Message>;
type Stream = SplitStream<WebSocket>;
type Events = mpsc::Sender<SshEvent>;

/// Describes the SSH connection.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct SshQuery {
    /// The host key of the cluster that the client means. The request fails if this cluster has another one.
    host_key: Option<String>,
    /// Whether the request begins no new SSH connection.
    #[serde(default)]
    resumed: bool,
    /// The generation that the connection belongs to, if an earlier WebSocket has named it.
    generation: Option<String>,
}

async fn open(
    State(app): State<App>,
    caller: Caller,
    PathParam(login): PathParam,
    QueryParams(query): QueryParams<SshQuery>,
    upgrade: Upgrade,
) -> Result<Response, Problem> {
    app.refuse_if_draining()?;
    if query.host_key.is_some() && query.host_key != host_key_line(app.keys.keyring()) {
        let detail = "this cluster has another SSH host key: run `knot ssh-config --write` again";
        return Err(Problem::new(Code::InvalidValue, detail));
    }
    if let Some(advice) = scope_to_see(&caller) {
        return Err(Problem::new(Code::Forbidden, format!("you may not enter spaces: {advice}")));
    }
    let generation = query.generation.as_deref().map(str::parse::<Generation>).transpose();
    let generation =
        generation.map_err(|error| Problem::new(Code::InvalidValue, error.to_string()))?;
    let found = match SpaceConnector::find(&app, &caller, &login) {
        Ok(connector) => Ok(connector.having_entered(generation)),
        Err(problem) if matches!(problem.code, Code::NotFound | Code::AmbiguousName) => {
            Err(problem.detail)
        }
        Err(problem) => return Err(problem),
    };
    // As at a gateway, the activity log also has the entries into the user's own spaces.
    if let (Ok(connector), false) = (&found, query.resumed) {
        let id = connector.space();
        note_entry(id, &app.replica.name_of(id.into()).unwrap_or_default());
    }
    let (sessions, upgrade) = (app.sessions.clone(), upgrade.limited(MAX_MESSAGE));
    Ok(upgrade.on_upgrade(move |socket| sessions.track_future(serve(app, found, socket))))
}

async fn serve(app: App, found: Result<SpaceConnector, String>, socket: WebSocket) {
    let (mut sink, mut stream) = socket.split();
    let (events, mut queue) = mpsc::channel(EVENT_QUEUE_CAPACITY);
    let last = match found {
        Ok(connector) => {
            let _counted = METRICS.ssh_connections.enter();
            events.try_send(SshEvent::Found { space: connector.space().to_string() }).ok();
            let report = |change: RunChange| {
                let event = match change {
                    RunChange::Running(generation) => running(generation),
                    RunChange::Ending(message) => SshEvent::Ending { message },
                };
                events.try_send(event).ok();
            };
            tokio::select! {
                biased;
                why = connector.access_lost() => {
                    Some(SshEvent::Revoked { message: why.to_owned() })
                }
                _ = app.drained() => None,
                () = receive(&mut stream, &connector, &events) => None,
                message = connector.run_ended(report) => Some(SshEvent::Ended { message }),
                () = forward(&mut queue, &mut sink) => None,
            }
        }
        Err(message) => Some(SshEvent::NotFound { message }),
    };
    // Dropping a connection with unread bytes may lose what was sent.
    let closed = async {
        while let Ok(event) = queue.try_recv() {
            sink.send(text(&event)).await.ok()?;
        }
        if let Some(last) = &last {
            sink.send(text(last)).await.ok()?;
        }
        sink.close().await.ok()?;
        while let Some(Ok(_)) = stream.next().await {}
        Some(())
    };
    if timeout(CLOSE_TIMEOUT, closed).await.is_err() {
        tracing::debug!("a client did not close its connection in time");
    }
}

/// Serves the requests of the client, until it is gone.
async fn receive(stream: &mut Stream, connector: &SpaceConnector, events: &Events) {
    let mut waiting = FuturesUnordered::new();
    loop {
        let received = tokio::select! {
            Some(()) = waiting.next() => continue,
            received = timeout(IDLE_TIMEOUT, stream.next()) => received,
        };
        let request = match received {
            Ok(Some(Ok(Message::Text(json)))) => serde_json::from_str::<SshRequest>(json.as_str()),
            Ok(Some(Ok(Message::Close(_)) | Err(_)) | None) | Err(_) => return,
            Ok(Some(Ok(_))) => continue,
        };
        let Ok(SshRequest::Enter { id, terminal }) = request else { continue };
        if waiting.len() < MAX_WAITING {
            waiting.push(enter(connector, id, terminal, events));
        } else {
            let failure = Some("too many channels wait for the space: try again later".to_owned());
            events.try_send(SshEvent::Entered { id, failure }).ok();
        }
    }
}

async fn enter(connector: &SpaceConnector, id: u64, terminal: bool, events: &Events) {
    let entry = if terminal { Entry::Interactive } else { Entry::Program };
    let progress = |message: String| {
        events.try_send(SshEvent::Progress { id, message }).ok();
    };
    let entered = connector.ensure_running(entry, &progress).await;
    let failure = entered.err().map(|why| connector.with_offer(why));
    if let Some(generation) = connector.entered() {
        events.send(running(generation)).await.ok();
    }
    events.send(SshEvent::Entered { id, failure }).await.ok();
}

/// Sends events to the client and pings it, until it is gone.
async fn forward(queue: &mut mpsc::Receiver<SshEvent>, sink: &mut Sink) {
    let mut pings = tokio::time::interval(PING_INTERVAL);
    loop {
        let message = tokio::select! {
            Some(event) = queue.recv() => text(&event),
            _ = pings.tick() => Message::Ping(Bytes::new()),
        };
        if sink.send(message).await.is_err() {
            return;
        }
    }
}

fn running(generation: Generation) -> SshEvent {
    SshEvent::Running { generation: generation.to_string() }
}

fn text(event: &SshEvent) -> Message {
    Message::Text(serde_json::to_string(event).unwrap_or_default().into())
}
