//! The home directory of a deleted `local` space whose last files have no complete backup.
//!
//! Its home retains the directory as long as the volumes, and passes it to the undeleted space. Releases up to 0.3
//! removed it at once.

use knot_backups::volumes::lineage;
use knot_core::{
    id::{DocId, Id, Kind, ServerId},
    model::{Placement, Space},
    replica::{EditError, Replica},
};
use serde::{Deserialize, Serialize};

/// The kind of the subjects of these records. No document has this kind.
const KIND: Kind = Kind::new("retained-home");

/// A server's record of a home directory that it has retained.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RetainedHome {
    /// Whether an undelete can count on the directory: its retention lasts, and no space has used it since.
    pub is_offered: bool,
}

impl RetainedHome {
    /// Returns a server's record under one id of a space.
    pub fn of(replica: &Replica, space: Id<Space>, server: ServerId) -> Option<Self> {
        replica.record(subject(space), server)
    }

    /// Returns the last record about the files that a space has, or had at its deletion, with the id under which it stands.
    pub fn find(
        replica: &Replica,
        space: Id<Space>,
        server: ServerId,
    ) -> Option<(Id<Space>, Self)> {
        for id in lineage::ids(replica, space) {
            if let Some(found) = Self::of(replica, id, server) {
                return Some((id, found));
            }
            // A backup or another server has replaced the files of the earlier id.
            let document = replica.get(id).or_else(|| replica.deleted(id))?;
            if document.volumes_reset_at != Placement::default() {
                break;
            }
        }
        None
    }

    /// Publishes this server's record.
    pub async fn publish(self, replica: &Replica, space: Id<Space>) -> Result<(), EditError> {
        replica.publish_record(subject(space), &self).await
    }
}

fn subject(space: Id<Space>) -> DocId {
    DocId { kind: KIND, uuid: space.uuid() }
}
