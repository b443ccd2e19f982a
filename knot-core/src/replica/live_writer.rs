//! Writes this server's live entries, and wakes the core to send them.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use bytes::Bytes;
use tokio::sync::mpsc::WeakSender;

use super::{
    CommitError, EditError, Replica,
    core::{Input, Shown},
    live_table::LiveTable,
    service::Command,
};
use crate::id::{DocId, ServerId};

/// A handle for live entries that does not keep its replica running.
pub(crate) struct LiveWriter {
    me: ServerId,
    shown: Arc<Shown>,
    inputs: WeakSender<Command>,
}

impl Replica {
    pub(crate) fn live_table(&self) -> &LiveTable {
        &self.shown.live
    }

    /// Returns the live entries, unless they have ended with the replica.
    pub(crate) fn live_table_if_running(&self) -> Option<&LiveTable> {
        (!self.shown.stopped.is_cancelled()).then_some(&self.shown.live)
    }

    /// Ends the grace periods of a peer's entries. Call it after the end of the link, if the peer has announced its stop.
    #[cfg(feature = "net")]
    pub(crate) async fn peer_stopped(&self, peer: ServerId) {
        self.send(Input::PeerStopped(peer)).await.ok();
    }

    pub(crate) fn live_writer(&self) -> LiveWriter {
        LiveWriter { me: self.me, shown: Arc::clone(&self.shown), inputs: self.inputs.downgrade() }
    }
}

impl LiveWriter {
    /// See [`LiveTable::set`].
    pub(crate) fn set(&self, subject: DocId, value: Bytes) -> Result<u64, EditError> {
        if self.shown.removed.load(Relaxed) {
            return Err(EditError::Removed);
        }
        if self.inputs.upgrade().is_none_or(|inputs| inputs.is_closed()) {
            return Err(CommitError::Stopped.into());
        }
        let write = self.shown.live.set(self.me, subject, value);
        self.wake();
        Ok(write)
    }

    /// See [`LiveTable::end`].
    pub(crate) fn end(&self, subject: DocId, write: Option<u64>) {
        self.shown.live.end(self.me, subject, write);
        self.wake();
    }

    fn wake(&self) {
        if self.shown.live.announce()
            && let Some(inputs) = self.inputs.upgrade()
        {
            // If the queue is full, a step follows anyway, and each step takes the changes.
            inputs.try_send(Command::Input(Input::LiveChanged)).ok();
        }
    }
}
