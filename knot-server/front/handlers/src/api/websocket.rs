//! What the WebSockets of commands, terminals, files and ports share.

use std::time::Duration;

use axum::{
    extract::{FromRequestParts, WebSocketUpgrade},
    http::request::Parts,
};
use knot_api::exec::Ended;
use knot_core::{
    agent::Exit,
    model::{DesiredState, Space},
    replica::Doc,
    wire::{self, MAX_AGENT_FRAME},
};
use knot_server_state::{
    access::{
        Caller,
        admission::{OriginCheck, host, same_origin},
    },
    app::{AgentReader, App},
    auth::Credential,
    problem::{Code, Problem},
};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::{sync::mpsc, time::Instant};

/// Maximum size of a message from a client, in bytes.
pub(super) const MAX_MESSAGE: usize = 1 << 20;
/// How long the client's first message may take, and opening a stream to the agent.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// How often to ping a client.
pub(super) const PING_INTERVAL: Duration = Duration::from_secs(15);
/// How long a client may send nothing, not even replies to pings, before it counts as gone.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(50);
/// How long a client may take to receive the last message.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How many frames from the agent may wait for the client.
pub(super) const FRAME_QUEUE_CAPACITY: usize = 4;

/// A WebSocket request from a page of this server, or from a program with an API token.
pub(super) struct Upgrade(pub(super) WebSocketUpgrade);

impl Upgrade {
    /// Limits messages to a number of bytes in both directions, and disables write buffering.
    pub(super) fn limited(self, max_size: usize) -> WebSocketUpgrade {
        self.0
            .max_message_size(max_size)
            .max_frame_size(max_size)
            .write_buffer_size(0)
            .max_write_buffer_size(max_size)
    }
}

impl FromRequestParts<App> for Upgrade {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Self, Problem> {
        // Browsers let any page open a WebSocket here, and send the cookie along.
        let caller = Caller::identify(app, &parts.headers).await?;
        if matches!(caller.credential, Credential::Session { .. }) {
            same_origin(&parts.headers, host(parts), app.https, OriginCheck::Proof)?;
        }
        WebSocketUpgrade::from_request_parts(parts, app).await.map(Self).map_err(|rejection| {
            let reason = rejection.body_text();
            Problem::new(
                Code::WebSocketOnly,
                format!("open this path as a WebSocket over HTTP/1.1: {reason}"),
            )
        })
    }
}

/// Returns the request that has ended a space since it was like `before`, if there is one.
pub(super) fn space_end(app: &App, before: &Doc<Space>) -> Option<&'static str> {
    let Some(now) = app.replica.get(before.id()) else { return Some("the space was deleted") };
    if now.desired == DesiredState::Stopped && before.desired != now.desired {
        return Some("the space was stopped");
    }
    (now.restart > before.restart).then_some("the space was restarted")
}

/// Waits until the client has been idle for too long.
pub(super) async fn client_idle(activity: &ClientActivity) {
    let mut ticks = tokio::time::interval(PING_INTERVAL);
    while activity.silence() <= IDLE_TIMEOUT {
        ticks.tick().await;
    }
}

/// Reads frames and queues them. Runs as a task of its own, since cancelling a read would lose part
/// of a frame.
pub(super) async fn read_frames<T: DeserializeOwned>(
    mut reader: AgentReader,
    frames: mpsc::Sender<Result<T, wire::Error>>,
) {
    loop {
        let frame = match wire::read_known_frame(&mut reader, MAX_AGENT_FRAME).await {
            Ok(Some(frame)) => Ok(frame),
            Ok(None) => return,
            Err(error) => Err(error),
        };
        let failed = frame.is_err();
        if frames.send(frame).await.is_err() || failed {
            return;
        }
    }
}

pub(super) fn ended(exit: Exit) -> Ended {
    match exit {
        Exit::Code(code) => Ended::Code(code),
        Exit::Signal(signal) => Ended::Signal(signal),
    }
}

/// Tracks when a client last sent something, to notice clients that are gone.
pub(super) struct ClientActivity(Mutex<(Instant, u32)>);

impl Default for ClientActivity {
    fn default() -> Self {
        Self(Mutex::new((Instant::now(), 0)))
    }
}

impl ClientActivity {
    pub(super) fn touch(&self) {
        self.with(|(activity, _)| *activity = Instant::now());
    }

    /// Stops the clock until the returned value is dropped, while this server itself blocks the
    /// client.
    pub(super) fn pause(&self) -> ActivityPause<'_> {
        self.with(|(_, pauses)| *pauses += 1);
        ActivityPause(self)
    }

    fn silence(&self) -> Duration {
        self.with(
            |(activity, pauses)| if *pauses > 0 { Duration::ZERO } else { activity.elapsed() },
        )
    }

    fn with<T>(&self, access: impl FnOnce(&mut (Instant, u32)) -> T) -> T {
        access(&mut self.0.lock())
    }
}

pub(super) struct ActivityPause<'a>(&'a ClientActivity);

impl Drop for ActivityPause<'_> {
    fn drop(&mut self) {
        self.0.with(|(activity, pauses)| {
            *pauses = pauses.saturating_sub(1);
            *activity = Instant::now();
        });
    }
}
