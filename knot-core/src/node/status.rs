//! Reports and awaits the contact of a node with its cluster.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{Node, POLL_INTERVAL};
use crate::{error::Error, net::contact::Status};

impl Node {
    /// Returns whether this node is in touch with its cluster. Callers count after a few seconds.
    pub fn status(&self) -> Status {
        match () {
            () if self.is_removed() => Status::Removed,
            () if self.net.unknown_callers() > 0 => Status::UnknownMembers,
            () if !self.net.links().linked().is_empty() => Status::Linked,
            () if self.members().len() > 1 => Status::Unreachable,
            () if self.net.is_mistaken_for_another() => Status::OtherCluster,
            () => Status::OnlyMember,
        }
    }

    /// Waits until this node holds everything that some other member holds now. Returns at once for the
    /// [only member](Status::OnlyMember).
    ///
    /// # Errors
    /// That did not happen within `bound`. The error has the [status](Node::status).
    pub async fn wait_until_current(&self, bound: Duration) -> Result<(), Error> {
        let caught_up = async {
            while !self.is_removed() {
                for peer in self.net.links().linked() {
                    if self.net.catch_up(peer, bound).await.is_ok() {
                        return true;
                    }
                }
                if self.status() == Status::OnlyMember {
                    return true;
                }
                sleep(POLL_INTERVAL).await;
            }
            false
        };
        let is_current = timeout(bound, caught_up).await.unwrap_or(false);
        is_current.then_some(()).ok_or_else(|| Error::NotCurrent(self.status()))
    }
}
