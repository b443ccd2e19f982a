//! The history of a stream: its refusal, and the end of its space.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The facts that the links of one stream have brought.
#[derive(Debug, Default)]
pub(crate) struct History {
    space_end: OnceLock<String>,
    was_refused: AtomicBool,
}

impl History {
    /// Returns a server's message that the space was stopped, restarted or deleted.
    pub(crate) fn space_end(&self) -> Option<&str> {
        self.space_end.get().map(String::as_str)
    }

    /// Returns whether the space's agent has answered, but cannot continue the stream. A new one may work.
    pub(crate) fn was_refused(&self) -> bool {
        self.was_refused.load(Relaxed)
    }

    pub(super) fn note_space_end(&self, message: &str) {
        self.space_end.get_or_init(|| message.to_owned());
    }

    pub(super) fn note_refusal(&self) {
        self.was_refused.store(true, Relaxed);
    }
}
