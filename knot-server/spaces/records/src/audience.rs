//! The users who may have started programs in a generation.

use std::collections::{BTreeMap, BTreeSet};

use knot_core::{
    id::Id,
    model::{Space, User},
};
use serde::{Deserialize, Serialize};

/// The users who may have started programs in a generation. The home ends the generation when one of them loses the space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Audience {
    /// The owner for whom the generation has started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<Id<User>>,
    /// The guests that the home has seen since the start.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub guests: BTreeSet<Id<User>>,
    /// The space's [`share_numbers`](struct@Space) at the start.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub earlier_shares: BTreeMap<Id<User>, u64>,
    /// Whether the generation has mounted previous changes or unused volumes, which are not for guests.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_old_files: bool,
    /// Whether it has got secrets or powers that are only for the users of its template. The template may lack them by now.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_reserved: bool,
}

impl Audience {
    /// Returns all who have been guests since the start. A share counts even if it had ended before the home saw it.
    pub fn all_guests(&self, space: &Space) -> BTreeSet<Id<User>> {
        let numbered = space.share_numbers.iter();
        let later = numbered.filter(|(user, now)| self.earlier_shares.get(user) < Some(now));
        later.map(|(user, _)| user).chain(&self.guests).copied().collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn only_a_share_that_ended_before_the_start_does_not_count() {
        let [earlier, seen, again, unseen] =
            [1, 2, 3, 4].map(|n| Id::from_uuid(Uuid::from_u128(n)));
        let audience = Audience {
            guests: [seen].into(),
            earlier_shares: [(earlier, 1), (seen, 1), (again, 1)].into(),
            ..Audience::default()
        };
        let share_numbers = [(earlier, 1), (seen, 1), (again, 2), (unseen, 1)].into();
        let space = Space { share_numbers, ..Space::default() };
        assert_eq!(audience.all_guests(&space), [seen, again, unseen].into());
    }
}
