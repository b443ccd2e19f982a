//! Bodies of requests to ports, and of responses that end when the visitor loses access.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::body::Body;
use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use knot_admission::Activity;
use tokio::{sync::mpsc, time::timeout};
use tokio_util::task::AbortOnDropHandle;

/// How long a client may take to read the next part of a response.
const READ_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Request body that records its activity.
pub(super) struct Counted {
    body: Body,
    activity: Arc<Activity>,
}

impl Counted {
    pub(super) fn new(body: Body, activity: Arc<Activity>) -> Self {
        Self { body, activity }
    }

    /// Returns a copy of the body if it is empty; other bodies can be sent only once.
    pub(super) fn clone_if_empty(&self) -> Option<Self> {
        let activity = Arc::clone(&self.activity);
        self.body.is_end_stream().then(|| Self { body: Body::empty(), activity })
    }
}

impl HttpBody for Counted {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        self.activity.record();
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Response body that a task reads. So it can end and free its memory even if the client reads
/// nothing. Then the body fails, so that the client does not take a partial response for a complete
/// one.
pub(super) struct Revocable {
    /// The frames of the body, and `None` once it is complete.
    frames: mpsc::Receiver<Option<Frame<Bytes>>>,
    _task: AbortOnDropHandle<()>,
}

impl Revocable {
    /// Sends the body until `revoked` completes.
    pub(super) fn new(
        body: Incoming,
        activity: Arc<Activity>,
        revoked: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        let (sender, frames) = mpsc::channel(1);
        let task = tokio::spawn(async move {
            tokio::select! {
                () = forward(body, sender, &activity) => {}
                () = revoked => {}
            }
        });
        Self { frames, _task: AbortOnDropHandle::new(task) }
    }
}

async fn forward(
    mut body: Incoming,
    frames: mpsc::Sender<Option<Frame<Bytes>>>,
    activity: &Activity,
) {
    while let Ok(Ok(place)) = timeout(READ_TIMEOUT, frames.reserve()).await {
        activity.record();
        let frame = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await;
        activity.record();
        match frame.transpose() {
            Ok(Some(frame)) => place.send(Some(frame)),
            Ok(None) => return place.send(None),
            Err(error) => return tracing::debug!(%error, "response from a port ended early"),
        }
    }
}

impl HttpBody for Revocable {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        Poll::Ready(match ready!(self.frames.poll_recv(context)) {
            Some(frame) => frame.map(Ok),
            None => Some(Err(io::Error::other("the response ended early"))),
        })
    }
}
