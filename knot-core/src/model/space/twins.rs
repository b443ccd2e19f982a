//! Twins: the copies of a space that was created on both sides of a partition.
//!
//! Each copy has volumes that are named after its own placement. The larger placement wins, and the
//! home of every other copy archives its files.

use std::{fmt, str::FromStr};

use super::{Placement, Source, Space};
use crate::{
    id::{Id, ServerId},
    schema::{Edit, by_text},
};

/// A request to continue a space with the archived files of another copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RestoredCopy {
    /// The placement whose new volumes get the files. Its server has the archives.
    pub placement: Placement,
    /// The placement that the archived volumes are named after.
    pub copy: Placement,
}

impl fmt::Display for RestoredCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.placement, self.copy)
    }
}

impl FromStr for RestoredCopy {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (placement, copy) = text.split_once(' ').ok_or(())?;
        Ok(Self { placement: placement.parse()?, copy: copy.parse()? })
    }
}

by_text!([] RestoredCopy);

impl Space {
    /// Names the volumes of a new space after its placement. If another server creates the space too,
    /// the two copies then have different volumes.
    pub fn begin_copy(edit: &mut Edit<'_, Self>, placement: Placement) {
        edit.set(Self::volumes_reset_at, placement);
        edit.put(Self::copies, &Id::from_uuid(placement.server.0), placement);
    }

    /// Returns the copies whose files the space does not use: the server of each, and the placement
    /// that its volumes are named after.
    pub fn other_copies(&self) -> impl Iterator<Item = (ServerId, Placement)> {
        let copies = self.copies.iter().map(|(server, copy)| (ServerId(server.uuid()), *copy));
        copies.filter(|(_, copy)| {
            let is_used = *copy == self.volumes_reset_at || self.files_from_copy() == Some(*copy);
            self.copies.len() > 1 && !is_used
        })
    }

    /// Returns the copy from which the space's current volumes have their files, or will get them.
    pub fn files_from_copy(&self) -> Option<Placement> {
        let RestoredCopy { placement, copy } = self.restored_copy;
        (placement == self.volumes_reset_at && placement != Placement::default()).then_some(copy)
    }

    /// Places a space on `server` under a new term, with the files that a copy has left there. The
    /// current files are archived, and count as another copy from then on.
    pub fn restore_copy(edit: &mut Edit<'_, Self>, server: ServerId, copy: Placement) {
        if edit.pending_fill().is_none() {
            edit.put(Self::copies, &Id::from_uuid(edit.placement.server.0), edit.volumes_reset_at);
        }
        let placement = edit.next_placement(server);
        edit.set(Self::placement, placement);
        edit.set(Self::restored_copy, RestoredCopy { placement, copy });
        Self::replace_volumes(edit, placement, Source::Copy);
    }
}
