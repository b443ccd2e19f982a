//! Agents that this version cannot work with. They reach no server, so the servers that refuse them report them.

use serde::{Deserialize, Serialize};

use crate::{
    generation::Generation,
    id::{DocId, Id, Kind},
    model::Space,
    replica::{EditError, Replica},
};

/// The kind of the subjects of this presence. Each has the UUID of its space.
const KIND: Kind = Kind::new("refused-agent");

/// Presence that a server publishes for each space whose agent it has refused because of its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedAgent {
    /// Generation of the agent.
    pub generation: Generation,
}

impl RefusedAgent {
    /// Returns whether this server or a linked one has refused this agent of a space.
    pub fn is_reported(self, replica: &Replica, space: Id<Space>) -> bool {
        replica.presence::<Self>(subject(space)).iter().any(|(_, agent)| *agent == self)
    }

    /// Tells all linked servers that this one refuses the agent. That lasts until it admits another agent of the space.
    ///
    /// # Errors
    /// The replica has been stopped.
    pub async fn report(self, replica: &Replica, space: Id<Space>) -> Result<(), EditError> {
        replica.publish_presence(subject(space), Some(&self)).await
    }

    /// Returns the agent of a space that this server reports.
    pub(super) fn own(replica: &Replica, space: Id<Space>) -> Option<Self> {
        let mut all = replica.presence(subject(space)).into_iter();
        all.find(|(server, _)| *server == replica.me()).map(|(_, agent)| agent)
    }

    /// Ends this server's report about a space, if it has one.
    pub(super) async fn withdraw(replica: &Replica, space: Id<Space>) {
        if Self::own(replica, space).is_some() {
            replica.publish_presence(subject(space), None::<&Self>).await.ok();
        }
    }
}

fn subject(space: Id<Space>) -> DocId {
    DocId { kind: KIND, uuid: space.uuid() }
}
