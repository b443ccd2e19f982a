//! Tells whether a server is still a member, and whose engines it shares.

use knot_core::{
    id::{Id, ServerId},
    model::{Server, ServerStatus},
    replica::Replica,
};

/// Returns whether a server is known to be no longer a member.
pub fn is_removed(replica: &Replica, server: ServerId) -> bool {
    let id = Id::<Server>::from_uuid(server.0);
    replica.get(id).map_or_else(|| replica.tombstone(id).is_some(), |server| server.key.is_none())
}

/// Returns whether two servers use the same engine for a platform, according to their records.
pub fn share_engine(replica: &Replica, platform: &str, a: ServerId, b: ServerId) -> bool {
    let status = |server: ServerId| replica.record::<ServerStatus>(server.document(), server);
    status(a).zip(status(b)).is_some_and(|(a, b)| a.shares_engine(&b, platform))
}
