//! Whether a server is in touch with its cluster, and why not.

use std::fmt;

use super::{Net, shared::Shared, strangers::Caller, tls::KeyStatus};

/// The state of a node, and its contact with its cluster. It accepts edits unless it was removed, has stopped, or its
/// store fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Status {
    /// The node is linked to at least one other member.
    Linked,
    /// The node knows no other member.
    OnlyMember,
    /// No other member responds.
    Unreachable,
    /// Members that this node does not know keep calling it. It cannot tell them from removed ones, so it sends
    /// them nothing. Start it with a ticket from one of them.
    UnknownMembers,
    /// The node is the only member, and callers keep expecting another node at its address. Perhaps it has lost
    /// its disk, and has created a second cluster.
    OtherCluster,
    /// The node was removed.
    Removed,
    /// The node has joined or has lost its database, and any document may still be missing. It serves no observer,
    /// and does not count as a copy of an edit.
    CatchingUp,
    /// The node's data is from a backup, and another member may have newer data. It serves no observer.
    Restored,
    /// The node cannot store changes, so it shows none from other members either. It serves no observer.
    /// [`Replica::store_error`](crate::replica::Replica::store_error) has the cause.
    StoreFailing,
    /// Members reject this node, because they are linked to another copy of it.
    Duplicate,
    /// The node was stopped, or its replica has ended unexpectedly. It can only be read.
    Stopped,
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Linked => "it is linked to its cluster",
            Self::OnlyMember => "it is the only member of its cluster",
            Self::Unreachable => "no other member responds; check that one runs, and that UDP is not blocked",
            Self::UnknownMembers => {
                "unknown members of its cluster are calling; if it was restored from an old copy or was \
                 away for long, start it with `join` and a new ticket"
            }
            Self::OtherCluster => {
                "members of another cluster are calling at its address; if it has created a second \
                 cluster by accident, move its directory away and join theirs"
            }
            Self::Removed => "it was removed from its cluster; join again, with an empty directory",
            Self::CatchingUp => {
                "its first catch-up is unfinished; check that it reaches a member with all data, or \
                 if none is left, start it with `open` and call `trust_data`"
            }
            Self::Restored => {
                "its data is from a backup; start the other members, and remove those that are lost"
            }
            Self::StoreFailing => {
                "its database fails; check that the disk has room, and after damage, start it again"
            }
            Self::Duplicate => "another node runs from a copy of its directory; stop one of the two",
            Self::Stopped => "it has stopped; open it again",
        })
    }
}

impl Net {
    /// Returns the number of servers that keep calling with a certificate of this cluster, and whose keys this
    /// server does not know. They have joined while it was away or after its backup, or were removed long ago.
    pub fn unknown_callers(&self) -> usize {
        self.shared.unknown_callers()
    }

    /// Returns the worst problem of this server, if it has one.
    pub(crate) fn status(&self) -> Status {
        self.shared.status()
    }
}

impl Shared {
    /// See [`Net::status`].
    pub(super) fn status(&self) -> Status {
        let replica = &self.replica;
        match () {
            () if replica.is_stopped() => Status::Stopped,
            () if replica.is_removed() => Status::Removed,
            () if replica.store_error().is_some() => Status::StoreFailing,
            () if !self.refused_by.borrow().is_empty() => Status::Duplicate,
            () if replica.is_rebuilding() => Status::CatchingUp,
            () if self.unknown_callers() > 0 => Status::UnknownMembers,
            () if replica.is_restored() => Status::Restored,
            () if !self.links.linked().is_empty() => Status::Linked,
            () if !self.peers().is_empty() => Status::Unreachable,
            () if self.strangers.persistent().contains(&Caller::Rejecting) => Status::OtherCluster,
            () => Status::OnlyMember,
        }
    }

    fn unknown_callers(&self) -> usize {
        let is_unknown = |caller: &Caller| match caller {
            Caller::Unknown(key) => self.key_registry.status(key) == KeyStatus::Unknown,
            Caller::Rejecting => false,
        };
        self.strangers.persistent().into_iter().filter(is_unknown).count()
    }
}
