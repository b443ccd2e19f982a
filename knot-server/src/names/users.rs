//! Finds users by name.

use knot_core::{
    id::Id,
    model::User,
    names::{Names, Purpose},
    replica::{Doc, Replica},
};

/// Returns the user with this name. If two partitions each created one, this is the older; the
/// other one's name gets a suffix from its id, see [`knot_core::names`].
pub fn find(replica: &Replica, name: &str) -> Option<Doc<User>> {
    let id = names(replica).find(&(), name, Purpose::Reading).ok()?;
    replica.get(Id::from_uuid(id))
}

/// Returns the names of all users.
pub(crate) fn names(replica: &Replica) -> Names<()> {
    crate::names::of(replica, &replica.list::<User>(), |user| ((), &user.name))
}
