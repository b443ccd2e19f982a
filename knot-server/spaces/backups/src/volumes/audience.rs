//! Whose a snapshot is, and which guests may have it. It can have files that were deleted before a gift or a share.
//!
//! A snapshot names the owner and the shares that its writer knew before it read the first file. So it began after
//! them, whatever the clocks say, and even if they were made on a server that had not heard of earlier snapshots.

use std::{collections::BTreeMap, iter::successors};

use knot_core::{
    id::Id,
    model::{Source, Space, Tree, User},
    replica::{Doc, Replica},
};
use knot_records::{AsideSet, Snapshot};

use super::lineage;

/// Maximum number of ids of one user that are followed. Each undelete adds one.
const MAX_IDS: usize = 16;

/// The users who had access to the files of a backup or of a set while their space used these files.
#[derive(Clone, Copy, Debug)]
pub struct Readers<'a> {
    space: Id<Space>,
    owner: Option<Id<User>>,
    guests: &'a BTreeMap<Id<User>, u64>,
}

impl<'a> From<&'a Snapshot> for Readers<'a> {
    fn from(snapshot: &'a Snapshot) -> Self {
        Self { space: snapshot.space, owner: snapshot.owner, guests: &snapshot.guests }
    }
}

impl<'a> From<&'a AsideSet> for Readers<'a> {
    fn from(set: &'a AsideSet) -> Self {
        Self { space: set.space, owner: set.owner, guests: &set.guests }
    }
}

impl<'a> Readers<'a> {
    /// Returns the readers of these trees of a snapshot. Its other trees can have fewer.
    pub fn of_trees(snapshot: &'a Snapshot, trees: &[Tree]) -> Self {
        let all = Self::from(snapshot);
        let Some(old) = &snapshot.old_files else { return all };
        let is_old = |tree: &Tree| matches!(tree, Tree::Volume(name) if old.volumes.contains(name));
        match trees.iter().any(is_old) {
            true => all,
            false => Self { guests: &old.other_guests, ..all },
        }
    }

    /// Returns the guests of a space who may not have the files. A former owner may have those of that time.
    pub fn excluded_guests(self, id: Id<Space>, space: &Space) -> Vec<Id<User>> {
        let may_have = |guest| self.owner == Some(guest) || self.have_share(id, space, guest);
        space.shared_with().filter(|guest| !may_have(*guest)).collect()
    }

    fn have_share(self, id: Id<Space>, space: &Space, guest: Id<User>) -> bool {
        // An undeleted space counts its shares from the beginning.
        self.space == id && self.guests.get(&guest) == Some(&space.share_number(guest))
    }
}

/// Returns whether a user has, or has got by an undelete, the id `now`.
pub fn is_same_user(user: Id<User>, now: Id<User>) -> bool {
    let ids = successors(Some(user), |id| Some(Doc::<User>::successor_id(*id)));
    ids.take(MAX_IDS).any(|id| id == now)
}

/// Returns whether a snapshot began under another owner than the present one of a space.
pub fn is_of_other_owner(space: &Space, snapshot: &Snapshot) -> bool {
    snapshot.owner.is_some_and(|user| !is_same_user(user, space.owner()))
}

/// Returns whether a backup may have files that the owner of a space was never given. That includes the former owner's
/// last one: the files may have changed since, on a home that has not reported it.
pub fn is_private(replica: &Replica, space: &Doc<Space>, snapshot: &Snapshot) -> bool {
    is_of_other_owner(space, snapshot) && !is_chosen(replica, space, snapshot)
}

/// Returns whether the space waits for this backup, or its present owner has created it from that.
fn is_chosen(replica: &Replica, space: &Doc<Space>, snapshot: &Snapshot) -> bool {
    let is_origin = || {
        space.former_owners.is_empty() && lineage::last_id(replica, snapshot.space) != space.id()
    };
    matches!(&space.fill.source, Source::Snapshot(source) if *source == snapshot.reference)
        && (space.pending_fill().is_some() || is_origin())
}

/// Returns whether a new or undeleted space still waits for this snapshot as its first files. Any share is then a share of
/// these files.
pub fn is_present(id: Id<Space>, space: &Space, snapshot: &Snapshot) -> bool {
    snapshot.space != id
        && space.restore_term <= space.filled.term
        && matches!(space.pending_fill(), Some(Source::Snapshot(one)) if *one == snapshot.reference)
}

/// Returns whether a space of `user` that was created from a snapshot may get files of an `earlier` one too.
pub fn may_accompany(earlier: &Snapshot, snapshot: &Snapshot, user: Id<User>) -> bool {
    let is_guest = snapshot.guests.contains_key(&user);
    // Another user may have got the new space from any of the guests.
    let mut shares = snapshot.guests.iter().filter(|(guest, _)| !is_guest || **guest == user);
    snapshot.owner == Some(user)
        || shares.all(|(guest, number)| {
            earlier.space == snapshot.space && earlier.guests.get(guest) == Some(number)
        })
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn the_copy_of_a_guest_gets_nothing_from_before_the_share() {
        let [anna, bert, carl, dora] = [1, 2, 3, 4].map(|n| Id::from_uuid(Uuid::from_u128(n)));
        let with = |guests: &[(Id<User>, u64)]| Snapshot {
            owner: Some(anna),
            guests: guests.iter().copied().collect(),
            ..Snapshot::default()
        };
        let chosen = with(&[(bert, 2), (carl, 1)]);
        let allowed = |earlier: Snapshot| {
            [anna, bert, carl, dora].map(|user| may_accompany(&earlier, &chosen, user))
        };
        assert_eq!(allowed(chosen.clone()), [true; 4]);
        assert_eq!(allowed(with(&[(bert, 2)])), [true, true, false, false]);
        let of_earlier_id = Snapshot { space: Id::from_uuid(Uuid::max()), ..chosen.clone() };
        for earlier in [with(&[]), with(&[(bert, 1)]), of_earlier_id] {
            assert_eq!(allowed(earlier), [true, false, false, false]);
        }
    }
}
