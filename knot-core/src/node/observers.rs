//! The observers of a node's cluster.

use super::Node;
use crate::net::{ObserverGrants, ObserverInvitation};

impl Node {
    /// Begins an invitation for [observers](crate::observer), which read chosen types and are not
    /// members: `node.invite_observer().of::<Flag>().await?` returns their ticket.
    pub fn invite_observer(&self) -> ObserverInvitation {
        self.net.invite_observer()
    }

    /// Returns the grants of the cluster's observers, to list, change or revoke them.
    pub fn observers(&self) -> ObserverGrants {
        self.net.observers()
    }
}
