//! Request bodies whose response can come before their end, such as a 413 for a large upload.
//!
//! If a server stops reading a body, it resets the connection or the HTTP/2 stream. A client that is
//! still sending then often misses the response. So the rest of the body is read and discarded.
//!
//! Over HTTP/2, `curl` still misses the body of the response in rare cases.

use std::{
    collections::VecDeque,
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{body::Body, extract::Request, http::Version, response::Response};
use bytes::Bytes;
use futures_util::StreamExt as _;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use tokio::{runtime::Handle, time::timeout};

/// How long the rest of a body is discarded.
const LINGER_TIME: Duration = Duration::from_secs(30);
/// How long a client may pause in that time.
const LINGER_PAUSE: Duration = Duration::from_secs(5);
/// How much of a response is gathered before its headers are sent, in bytes.
const MAX_GATHERED_LEN: usize = 64 << 10;
/// How long gathering may take.
const GATHER_TIMEOUT: Duration = Duration::from_secs(1);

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

/// Whether a request has a body that arrives over HTTP/2.
pub(super) fn is_over_http2(request: &Request) -> bool {
    request.version() == Version::HTTP_2 && !request.body().is_end_stream()
}

/// Lets a response that refuses an upload over HTTP/2 leave in one piece, if it is short.
///
/// When curl sees such a status, it ends its upload short of its `Content-Length`. HTTP/2 then resets
/// the stream, and drops what has not been sent of the response.
pub(super) async fn in_one_piece(response: Response) -> Response {
    if response.status().as_u16() < 300 || response.body().size_hint().exact().is_some() {
        return response;
    }
    let (parts, rest) = response.into_parts();
    let mut body = Gathered { frames: VecDeque::new(), rest };
    timeout(GATHER_TIMEOUT, body.gather()).await.ok();
    Response::from_parts(parts, Body::new(body))
}

/// A body whose first frames have been read.
struct Gathered {
    frames: VecDeque<Result<Frame<Bytes>, axum::Error>>,
    rest: Body,
}

impl Gathered {
    async fn gather(&mut self) {
        let mut len = 0;
        while len < MAX_GATHERED_LEN {
            let frame = poll_fn(|context| Pin::new(&mut self.rest).poll_frame(context)).await;
            let data = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
            let more = data.map(Bytes::len);
            self.frames.extend(frame);
            // Nothing follows an error or the trailers.
            let Some(more) = more else {
                self.rest = Body::empty();
                return;
            };
            len += more;
        }
    }
}

impl HttpBody for Gathered {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        match self.frames.pop_front() {
            Some(frame) => Poll::Ready(Some(frame)),
            None => Pin::new(&mut self.rest).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.frames.is_empty() && self.rest.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use axum::{body::to_bytes, http::StatusCode, response::IntoResponse as _};
    use futures_util::{FutureExt as _, stream};

    use super::*;

    #[tokio::test]
    async fn a_short_refusal_is_complete_before_its_headers_leave() {
        let chunks = stream::iter(["too ", "large"]).then(|chunk| async move {
            tokio::task::yield_now().await;
            Ok::<_, axum::Error>(chunk)
        });
        let response = (StatusCode::PAYLOAD_TOO_LARGE, Body::from_stream(chunks)).into_response();
        let body = in_one_piece(response).await.into_body();
        assert_eq!(to_bytes(body, 100).now_or_never().unwrap().unwrap(), "too large");
    }
}
