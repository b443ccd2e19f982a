//! Request bodies whose response can come before their end, such as a 413 for a large upload.
//!
//! If a server stops reading a body, it resets the connection or the HTTP/2 stream. A client that is
//! still sending then often misses the response. So the rest of the body is read and discarded.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::body::Body;
use bytes::Bytes;
use futures_util::StreamExt as _;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use tokio::{runtime::Handle, time::timeout};

/// How long the rest of a body is discarded.
const LINGER_TIME: Duration = Duration::from_secs(30);
/// How long a client may pause in that time.
const LINGER_PAUSE: Duration = Duration::from_secs(5);

/// Returns a body whose rest is discarded when it is dropped.
pub(super) fn lingering(body: Body) -> Body {
    if body.is_end_stream() { body } else { Body::new(Lingering(body)) }
}

struct Lingering(Body);

impl HttpBody for Lingering {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.0).poll_frame(context));
        if !matches!(frame, Some(Ok(_))) {
            self.0 = Body::empty();
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

impl Drop for Lingering {
    fn drop(&mut self) {
        if let (false, Ok(runtime)) = (self.0.is_end_stream(), Handle::try_current()) {
            let rest = std::mem::take(&mut self.0);
            runtime.spawn(async { timeout(LINGER_TIME, discard(rest)).await });
        }
    }
}

async fn discard(body: Body) {
    let mut chunks = body.into_data_stream();
    while let Ok(Some(Ok(_))) = timeout(LINGER_PAUSE, chunks.next()).await {}
}
