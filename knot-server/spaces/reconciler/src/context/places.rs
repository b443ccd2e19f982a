//! Shares a number of places among users.
//!
//! A user gets another place only while more are free than the user has. So one user gets half of them, and two users
//! never get all.

use knot_core::{id::Id, model::User};

/// Returns how many places a user has; `None` if the user must wait for another. `holders` has the user of each taken
/// place.
pub(crate) fn claim(
    user: Id<User>,
    holders: impl Iterator<Item = Id<User>>,
    capacity: usize,
) -> Option<usize> {
    let (mut own, mut free) = (0, capacity);
    for holder in holders {
        own += usize::from(holder == user);
        free = free.saturating_sub(1);
    }
    (own < free).then_some(own)
}
