//! The spaces of a user whose account an admin has taken back from a possible thief.
//!
//! The thief may have shared or offered a space, opened its ports, or left a program in it. Each of these
//! grants names an ownership, and so does the consent to secrets. A new ownership ends them all.

use super::{Ownership, Space};
use crate::{id::Id, model::User, schema::Edit};

impl Space {
    /// Returns whether the ownership began before the last of the owner's `takeovers`.
    pub fn predates(&self, takeovers: u64) -> bool {
        self.takeovers_of_owner() < takeovers
    }

    /// Returns how many takeovers the owner had had when the ownership began.
    pub fn takeovers_of_owner(&self) -> u64 {
        self.takeovers_seen.get(&self.owner()).copied().unwrap_or(0)
    }

    /// Returns whether a share began before the last of its guest's `takeovers`, so that a thief may have used it.
    pub fn share_predates(&self, guest: Id<User>, takeovers: u64) -> bool {
        self.is_shared_with(guest)
            && self.takeovers_seen.get(&guest).is_some_and(|seen| *seen < takeovers)
    }

    /// Begins an ownership, whose owner has had this number of takeovers.
    pub fn begin_ownership(edit: &mut Edit<'_, Self>, ownership: Ownership, takeovers: u64) {
        edit.set(Self::ownership, ownership);
        if takeovers > 0 {
            edit.put(Self::takeovers_seen, &ownership.user, takeovers);
        }
    }

    /// Begins a new ownership of the same owner, if the current one predates the owner's `takeovers`.
    pub fn take_back(edit: &mut Edit<'_, Self>, takeovers: u64) {
        if edit.predates(takeovers) {
            // Two, so that it also wins over an offer that is accepted at the same time.
            let term = edit.ownership.term.saturating_add(2);
            Self::begin_ownership(edit, Ownership { term, ..edit.ownership }, takeovers);
        }
    }
}
