//! The record in which a server publishes what is wrong with its own address.

use std::collections::{BTreeMap, BTreeSet};

use knot_core::{
    id::{DocId, Kind, ServerId},
    replica::{EditError, Replica},
};
use serde::{Deserialize, Serialize};

/// The state of a server's address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AddressState {
    /// Whether the server does not respond at the address that it advertises.
    pub is_dead: bool,
    /// The flaws that the server finds in its own addresses or those of its peers, each with a remedy.
    pub flaws: BTreeMap<String, String>,
    /// The peers that it has not reached since its address changed. If theirs have changed too, no
    /// server finds the other, and the cure is `knot-server connect`.
    pub unaware: BTreeSet<ServerId>,
}

impl AddressState {
    /// Returns what a server has published about its address.
    pub fn of(replica: &Replica, server: ServerId) -> Self {
        replica.record(subject(server), server).unwrap_or_default()
    }

    /// Publishes the state of this server, if it has changed.
    pub async fn publish(&self, replica: &Replica) -> Result<(), EditError> {
        if Self::of(replica, replica.me()) == *self {
            return Ok(());
        }
        replica.publish_record(subject(replica.me()), self).await
    }
}

fn subject(server: ServerId) -> DocId {
    DocId { kind: const { Kind::new("address") }, uuid: server.0 }
}
