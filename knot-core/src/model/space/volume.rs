//! The documents of volumes.

use std::{fmt, str::FromStr};

use uuid::Uuid;

use super::{Placement, Space};
use crate::{
    id::Id,
    model::{Server, User},
    schema::by_text,
};

/// An archived volume that will become the space's volume again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reattach {
    /// The id of the archived volume on the engine.
    pub engine: Uuid,
    /// The space's [`volumes_reset_at`](struct@Space) when the user chose this volume. The choice
    /// ends when the volumes are reset again.
    pub volumes_reset_at: Placement,
}

impl fmt::Display for Reattach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.engine, self.volumes_reset_at)
    }
}

impl FromStr for Reattach {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (engine, volumes_reset_at) = text.split_once('@').ok_or(())?;
        Ok(Self {
            engine: engine.parse().map_err(|_| ())?,
            volumes_reset_at: volumes_reset_at.parse()?,
        })
    }
}

by_text!([] Reattach);

crate::entity! {
    /// Storage that outlives the generations of its space.
    ///
    /// A volume that a template declares gets its id from the space and the name, see
    /// [`Volume::id_of`]. Other volumes have random ids.
    pub struct Volume("volume", 9) {
        /// The name.
        name: Field<String>,
        /// The space that the volume belongs to; nil for none.
        space: Field<Id<Space>>,
        /// The owner. If the volume belongs to a space, the space's owner counts instead.
        owner: Field<Id<User>>,
        /// The platform whose engine has the volume.
        platform: Field<String>,
        /// The server whose engine has the volume; nil if it has not been created yet.
        server: Field<Id<Server>>,
        /// The mount point in the space, if a user has attached the volume.
        path: Field<String>,
        /// The id on the engine, if it cannot be derived from the document.
        engine: Field<Option<Uuid>>,
        /// The archived volume that takes this volume's place at the next start of the space.
        reattach: Field<Option<Reattach>>,
        /// Archived volumes to remove, by their ids on the engine.
        discard: Set<String>,
        /// The size in bytes, if there is one.
        size: Field<Option<u64>>,
        /// The kind of the volume if it is not the platform's default, as in
        /// [`Template::volume_kinds`](struct@crate::model::Template).
        volume_kind: Field<String>,
        /// Whether the volume outlives its space.
        keep: Field<bool>,
        /// Whether the volume holds only what can be fetched again. It is neither backed up nor moved.
        cache: Field<bool>,
        /// Whether a template or a repository has declared the volume, but no longer did at the last start.
        dropped: Field<bool>,
        /// The mount point, if the volume is for a `VOLUME` of the space's own image.
        image_path: Field<String>,
        /// The service that has mounted the volume last; empty if none has. Previous changes have one if the next
        /// rebuild replaces them.
        service: Field<String>,
        /// The mount point in that service.
        service_path: Field<String>,
        /// The name of the volume that was new when this one was dropped, and probably has its role.
        successor: Field<String>,
        /// The name of the volume that gets the files of this dropped one at the next start of the space.
        replaces: Field<String>,
        /// Whether this dropped volume has given its files to another one, or has got its replaced ones. Lists show it
        /// only while it has files.
        exchanged: Field<bool>,
        /// Whether a user has attached the volume with earlier files, and no start has mounted it since.
        is_returning: Field<bool> [LargestWins],
    }
}

impl Volume {
    /// Returns the id of the volume `name` of `space`, the same on every server.
    pub fn id_of(space: Id<Space>, name: &str) -> Id<Self> {
        Id::from_natural_key(&[space.uuid().as_bytes(), name.as_bytes()])
    }

    /// Returns the id of a volume on the engine of the space's home.
    ///
    /// The id changes with each reset of the space's volumes, so that an archived volume is never
    /// attached by mistake.
    pub fn engine_id_of(id: Id<Self>, volumes_reset_at: Placement) -> Uuid {
        if volumes_reset_at == Placement::default() {
            return id.uuid();
        }
        let reset = volumes_reset_at.to_string();
        Id::<Self>::from_natural_key(&[id.uuid().as_bytes(), reset.as_bytes()]).uuid()
    }

    /// Returns the id of this volume on the engine. If users chose an archived volume since the
    /// last reset, this is the archived volume's id.
    pub fn engine_id_since(&self, id: Id<Self>, volumes_reset_at: Placement) -> Uuid {
        let reattach =
            self.reattach.filter(|reattach| reattach.volumes_reset_at == volumes_reset_at);
        reattach
            .map_or_else(|| Self::engine_id_of(id, volumes_reset_at), |reattach| reattach.engine)
    }

    /// Returns whether the space mounts the volume because a user has attached it.
    pub fn is_attached(&self, id: Id<Self>) -> bool {
        !self.is_declared(id) || (self.dropped && !self.path.is_empty())
    }

    /// Returns whether a template declares the volume. Users create all others.
    pub fn is_declared(&self, id: Id<Self>) -> bool {
        !self.space.uuid().is_nil() && Self::id_of(self.space, &self.name) == id
    }
}
