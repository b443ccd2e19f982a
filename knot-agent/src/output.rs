//! The output of scripts and of the main command: copies it to the log, and keeps its end.
//!
//! An output is read until all processes have closed it, also long after the script has ended.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    io::{self, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    time::timeout,
};
use tokio_util::task::TaskTracker;

/// How much of the end of an output is kept, in bytes.
const MAX_TAIL: usize = 2 << 10;
/// Maximum number of bytes that one read accepts.
const READ_SIZE: usize = 8 << 10;

/// Where an output goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sink {
    /// The output is discarded.
    Nowhere,
    /// The agent's stdout, which is part of the log.
    Stdout,
    /// The agent's stderr, which is part of the log.
    Stderr,
}

/// The end of one or several outputs. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Tail(Arc<Mutex<Vec<u8>>>);

impl Tail {
    /// Returns the last bytes.
    pub fn bytes(&self) -> Vec<u8> {
        self.0.lock().clone()
    }

    pub(crate) fn push(&self, new: &[u8]) {
        let mut tail = self.0.lock();
        tail.extend_from_slice(new);
        let excess = tail.len().saturating_sub(MAX_TAIL);
        tail.drain(..excess);
    }
}

/// The tasks that copy outputs. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Outputs(TaskTracker);

impl Outputs {
    /// Copies an output to `sink` and to each of `tails` until it ends. The copy continues if the
    /// returned handle is dropped.
    pub fn copy(
        &self,
        mut from: impl AsyncRead + Send + Unpin + 'static,
        sink: Sink,
        tails: Vec<Tail>,
    ) -> tokio::task::JoinHandle<()> {
        let mut log: Box<dyn AsyncWrite + Send + Unpin> = match sink {
            Sink::Nowhere => Box::new(io::sink()),
            Sink::Stdout => Box::new(io::stdout()),
            Sink::Stderr => Box::new(io::stderr()),
        };
        self.0.spawn(async move {
            let mut buffer = vec![0; READ_SIZE];
            while let Ok(count @ 1..) = from.read(&mut buffer).await {
                let new = buffer.get(..count).unwrap_or_default();
                tails.iter().for_each(|tail| tail.push(new));
                if log.write_all(new).await.and(log.flush().await).is_err() {
                    tracing::debug!("cannot log a script's output");
                }
            }
        })
    }

    /// Waits until all outputs have ended and are in the log, for at most `limit`.
    pub async fn flush(&self, limit: Duration) {
        self.0.close();
        // A log that nobody reads must not keep the agent from exiting.
        let _ = timeout(limit, self.0.wait()).await;
    }
}
