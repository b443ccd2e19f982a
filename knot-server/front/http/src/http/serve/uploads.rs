//! HTTP/2 uploads that wait for a seat. Their unread bodies take up the receive window of their
//! connection, so too many of them would stall the uploads that they wait for.
//!
//! Two uploads that nobody reads can fill a widened connection, and four a narrow one. A window for
//! all 100 streams would avoid that. But h2 then lets any client fill 25 MiB or more per connection
//! with the overhead of tiny frames.
//!
//! So one to three large uploads can wait on a connection, or 12 to 100 on that of a trusted proxy.

use std::{future::pending, sync::Arc, time::Duration};

use hyper::{Request, Version, body::Body};
use tokio::{sync::Semaphore, time::timeout};

/// The part of a connection's window that stays free for uploads with a seat, in bytes.
pub(super) const RESERVE: u32 = 256 << 10;
/// How long an upload may wait without room. After twice that time, stalled uploads count as idle.
const GRACE: Duration = Duration::from_secs(10);

/// The part of a connection's window that waiting uploads may fill.
pub(super) struct Room {
    bytes: Arc<Semaphore>,
    stream_window: u32,
}

/// The extension of an HTTP/2 request that has a body.
#[derive(Clone)]
pub(crate) struct Upload {
    room: Arc<Semaphore>,
    /// How many bytes the client can send before the body is read.
    unread: u32,
}

impl Room {
    pub(super) fn new(connection_window: u32, stream_window: u32) -> Self {
        let bytes = Semaphore::new(connection_window.saturating_sub(RESERVE) as usize);
        Self { bytes: Arc::new(bytes), stream_window }
    }

    /// Adds an [`Upload`] to a request that is one, and returns it.
    pub(super) fn mark<B: Body>(&self, request: &mut Request<B>) -> Option<Upload> {
        if request.version() != Version::HTTP_2 || request.body().is_end_stream() {
            return None;
        }
        let length = request.body().size_hint().upper().and_then(|all| u32::try_from(all).ok());
        let unread = length.unwrap_or(u32::MAX).min(self.stream_window);
        let upload = Upload { room: Arc::clone(&self.bytes), unread };
        request.extensions_mut().insert(upload.clone());
        Some(upload)
    }
}

impl Upload {
    /// Takes room while a request waits for a seat. Returns a reason if the request must be rejected.
    pub(crate) async fn overflow(upload: Option<&Self>) -> &'static str {
        let Some(Self { room, unread }) = upload else { return pending().await };
        match timeout(GRACE, room.acquire_many(*unread)).await {
            Ok(_taken) => pending().await,
            Err(_) => "too many uploads wait on its connection",
        }
    }
}
