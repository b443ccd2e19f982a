//! Notices callers that keep failing the handshake, and that show why this server is without its cluster.
//!
//! Neither kind of caller is trusted. A removed server has the CA's key too, and can sign any key with it.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use quinn::ConnectionError;
use tokio::time::Instant;

use super::keys::KeyFingerprint;

/// How long a call is remembered. Members dial more often than this.
const MEMORY: Duration = Duration::from_secs(10);
/// The number of calls that count as more than a moment's delay of a document.
const PERSISTENT: u32 = 3;
/// The maximum number of callers to remember.
const MAX_CALLERS: usize = 64;
/// QUIC's close code for the TLS alert `unknown_ca`, with which a caller rejects this server's key.
const KEY_REJECTED: u64 = 0x100 + 48;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Caller {
    /// The holder of a key that the cluster CA has signed, and that no document names.
    Unknown(KeyFingerprint),
    /// Any caller that expects another key at this address.
    Rejecting,
}

/// The last call of each caller, and the number of its calls.
#[derive(Debug, Default)]
pub(super) struct Strangers(Mutex<BTreeMap<Caller, (Instant, u32)>>);

impl Strangers {
    pub(super) fn note_unknown(&self, key: KeyFingerprint) {
        if self.note(Caller::Unknown(key)) {
            tracing::warn!(
                %key,
                "a server of this cluster keeps calling, and is unknown here: either it was removed \
                 long ago, or it has joined since this server's data was last up to date"
            );
        }
    }

    /// Notes why an incoming handshake has failed.
    pub(super) fn note_failure(&self, error: &ConnectionError) {
        if matches!(error, ConnectionError::ConnectionClosed(close) if u64::from(close.error_code) == KEY_REJECTED)
        {
            self.note(Caller::Rejecting);
        }
    }

    /// Returns whether the caller has just become persistent.
    fn note(&self, caller: Caller) -> bool {
        let mut callers = self.0.lock();
        callers.retain(|_, (last, _)| last.elapsed() < MEMORY);
        let calls = callers.remove(&caller).map_or(1, |(_, calls)| calls.saturating_add(1));
        if callers.len() < MAX_CALLERS {
            callers.insert(caller, (Instant::now(), calls));
        }
        calls == PERSISTENT
    }

    pub(super) fn persistent(&self) -> Vec<Caller> {
        let callers = self.0.lock();
        let all = callers
            .iter()
            .filter(|(_, (last, calls))| last.elapsed() < MEMORY && *calls >= PERSISTENT);
        all.map(|(caller, _)| *caller).collect()
    }
}
