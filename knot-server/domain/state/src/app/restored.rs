//! Keeps users out of a server whose database was restored from a backup.
//!
//! The database lacks every revocation since the backup, so it would admit users who have left. The
//! server accepts no credentials until it has caught up with a peer, or its operator trusts the data.

use std::{collections::BTreeSet, sync::Arc};

use knot_core::{id::Id, model::User, replica::Replica};
use knot_facts::freshness::{DataFreshness, Freshness};
use parking_lot::Mutex;

use crate::problem::{Code, Problem};

/// Decides who may use a server after a restore. Clones share their state.
#[derive(Clone, Debug)]
pub struct RestoreGate {
    freshness: DataFreshness,
    /// The users whose credentials the operator has replaced since the server started.
    exempt: Arc<Mutex<BTreeSet<Id<User>>>>,
}

impl RestoreGate {
    /// Creates a gate that is closed while the database counts as restored.
    pub fn new(freshness: DataFreshness) -> Self {
        Self { freshness, exempt: Arc::default() }
    }

    /// Waits a few seconds at most for a starting server to catch up with a peer. Even without a
    /// restore, users may have lost their access while it was down.
    pub async fn wait_for_peer(&self, replica: &Replica) {
        self.freshness.wait_for_peer(replica).await;
    }

    /// Admits a user who has only new credentials. So operators can check data before they trust it.
    pub fn exempt(&self, user: Id<User>) {
        self.exempt.lock().insert(user);
    }

    /// Returns an error if this server does not admit a user, or a client that is not a user.
    pub fn check(&self, user: Option<Id<User>>) -> Result<(), Problem> {
        let is_exempt = |user| self.exempt.lock().contains(&user);
        if self.freshness.now() != Freshness::Restored || user.is_some_and(is_exempt) {
            return Ok(());
        }
        let detail = "this server was restored from a backup, and has not reached another server \
                      yet: use another one; if none is left, run `knot-server trust-data` on it";
        Err(Problem { retry_after: Some(5), ..Problem::new(Code::Behind, detail) })
    }
}
