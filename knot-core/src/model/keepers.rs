//! The settings and the state of keepers: servers that keep copies of each other's spaces.

use serde::{Deserialize, Serialize};

use crate::{
    id::{DocId, Id, Kind, ServerId},
    sealing::Sealed,
};

crate::entity! {
    /// Whether servers keep copies of each other's spaces. There is only one, with the id
    /// [`KeeperSettings::id`]. An upgraded cluster lacks it until an admin decides.
    pub struct KeeperSettings("keepers", 1) {
        /// Whether new backups go to keepers while the cluster has no backup store.
        enabled: Field<bool>,
        /// The passwords of the repositories on keepers. New backups use the one with the largest
        /// name. None is ever removed, because older repositories need it.
        /// Every server can read them, and no recovery kit has them.
        keys: Map<String, Sealed>,
    }
}

impl KeeperSettings {
    /// Returns the id of the only document of this type.
    pub fn id() -> Id<Self> {
        Id::from_natural_key(&[b"keeper settings"])
    }
}

/// A server's record about the copies that it keeps for others. Sizes are approximate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct KeeperStatus {
    /// The size of the copies, in bytes.
    pub bytes: u64,
    /// The number of further bytes that the server accepts.
    pub room: u64,
    /// Whether the server lacks room even for a small backup.
    pub is_full: bool,
    /// The reason why the server cannot write to its disk.
    pub failure: Option<String>,
}

impl KeeperStatus {
    /// The kind of the subjects of these records. No document has this kind.
    pub const KIND: Kind = Kind::new("keeper-status");

    /// Returns the subject of a server's record.
    pub fn subject(server: ServerId) -> DocId {
        DocId { kind: Self::KIND, uuid: server.0 }
    }
}
