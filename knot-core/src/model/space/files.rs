//! The files of a space on their way into new volumes: from a backup, or from another server.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Placement, Space, Volume};
use crate::{
    id::{Id, ServerId},
    model::SnapshotRef,
    schema::{Edit, by_text},
};

/// A directory of a space that is backed up, restored and moved as a whole.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Tree {
    /// The home directory, on platform `local`.
    Home,
    /// The volume that the template declares under this name.
    Volume(String),
    /// A volume that a user has attached, by the id of its document.
    Attached(Uuid),
}

impl Tree {
    /// Returns the id of the tree's volume in a space. The home directory has no document under its
    /// id: it is a volume only while it is filled.
    pub fn volume(&self, space: Id<Space>) -> Id<Volume> {
        match self {
            Self::Home => Volume::id_of(space, ""),
            Self::Volume(name) => Volume::id_of(space, name),
            Self::Attached(id) => Id::from_uuid(*id),
        }
    }
}

impl Volume {
    /// Returns the tree that this volume is in its space.
    pub fn tree(&self, id: Id<Self>) -> Tree {
        if self.is_declared(id) {
            Tree::Volume(self.name.clone())
        } else {
            Tree::Attached(id.uuid())
        }
    }
}

/// The path of the tree in a snapshot.
impl fmt::Display for Tree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Home => f.write_str("home"),
            Self::Volume(name) => write!(f, "volumes/{name}"),
            Self::Attached(id) => write!(f, "attached/{id}"),
        }
    }
}

impl FromStr for Tree {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text.split_once('/') {
            None if text == "home" => Ok(Self::Home),
            Some(("volumes", name)) if !name.is_empty() => Ok(Self::Volume(name.to_owned())),
            Some(("attached", id)) => id.parse().map(Self::Attached).map_err(|_| ()),
            _ => Err(()),
        }
    }
}

/// The origin of the files in a space's new volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Source {
    /// The copy that the home received while the space moved to it, or the archives that
    /// [`Space::files_from_copy`] names, or the space that [`Space::awaited_original`] names.
    #[default]
    Copy,
    /// A backup, which may be that of another space.
    Snapshot(SnapshotRef),
}

/// The files that new volumes must get before the space starts. The larger placement wins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fill {
    /// The placement that the volumes are named after.
    pub placement: Placement,
    /// The origin of the files.
    pub source: Source,
}

impl fmt::Display for Fill {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            Source::Copy => write!(f, "{} copy", self.placement),
            Source::Snapshot(snapshot) => write!(f, "{} {snapshot}", self.placement),
        }
    }
}

impl FromStr for Fill {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (placement, source) = text.split_once(' ').ok_or(())?;
        let source =
            if source == "copy" { Source::Copy } else { Source::Snapshot(source.parse()?) };
        Ok(Self { placement: placement.parse()?, source })
    }
}

by_text!([] Fill);

impl Space {
    /// Returns a placement on `server` that supersedes the current one and all requested moves.
    pub fn next_placement(&self, server: ServerId) -> Placement {
        let term = self.placement.term.max(self.moving.placement.term).saturating_add(1);
        Placement { term, server }
    }

    /// Returns the origin of the files that the space's volumes still lack.
    pub fn pending_fill(&self) -> Option<&Source> {
        let Fill { placement, source } = &self.fill;
        (*placement == self.volumes_reset_at && *placement > self.filled).then_some(source)
    }

    /// Returns the space that this one is a copy of, as long as it lacks the files of that space.
    pub fn awaited_original(&self) -> Option<Id<Self>> {
        let is_first = self.filled == Placement::default() && self.files_from_copy().is_none();
        self.original.filter(|_| is_first && self.pending_fill() == Some(&Source::Copy))
    }

    /// Places a space on `home` under a new term, with the files of a snapshot.
    ///
    /// A running space stops. Before the next start, the home fills new volumes and a new home
    /// directory. The previous ones are archived. Trees are matched by name, so the snapshot may be
    /// that of another space, and `edit` may be the change that creates this space.
    pub fn restore(edit: &mut Edit<'_, Self>, home: ServerId, snapshot: SnapshotRef) {
        let placement = edit.next_placement(home);
        edit.set(Self::placement, placement);
        edit.retain_keys(Self::volume_restores, |_| false);
        Self::replace_volumes(edit, placement, Source::Snapshot(snapshot));
    }

    /// Gives a space the volumes that are named after `placement`, with files from `source`.
    pub fn replace_volumes(edit: &mut Edit<'_, Self>, placement: Placement, source: Source) {
        Self::reset_volumes(edit, placement);
        edit.set(Self::fill, Fill { placement, source });
    }
}
