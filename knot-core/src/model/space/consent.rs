//! The consent of a space's owner that the space may use the owner's secrets.

use std::{collections::BTreeSet, fmt, str::FromStr};

use super::{Ownership, Space};
use crate::{id::Id, model::User, schema::by_text};

/// The consent that a space may use its owner's secrets.
///
/// It names who could enter the space at that time. So a transfer or a further share ends it, even if
/// that comes from a server that knows nothing of the consent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Consent {
    /// Whether it covers only the clone, because the checkout may be a stranger's.
    pub clone_only: bool,
    /// The ownership under which it was given.
    pub ownership: Ownership,
    /// The users with whom the space was shared.
    pub shared_with: BTreeSet<Id<User>>,
}

/// `all` or `clone`, the ownership and the users, with slashes between them.
impl fmt::Display for Consent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", if self.clone_only { "clone" } else { "all" }, self.ownership)?;
        self.shared_with.iter().try_for_each(|user| write!(f, "/{user}"))
    }
}

impl FromStr for Consent {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let parts: Vec<_> = text.split('/').collect();
        let [extent @ ("all" | "clone"), term, owner, users @ ..] = parts.as_slice() else {
            return Err(());
        };
        Ok(Self {
            clone_only: *extent == "clone",
            ownership: format!("{term}/{owner}").parse()?,
            shared_with: users
                .iter()
                .map(|user| user.parse())
                .collect::<Result<_, _>>()
                .map_err(drop)?,
        })
    }
}

by_text!([] Consent);

impl Space {
    /// Returns the owner's consent, unless a transfer or a share has ended it.
    pub fn valid_consent(&self) -> Option<&Consent> {
        self.consent.as_ref().filter(|consent| {
            consent.ownership == self.ownership
                && self.shared_with().all(|user| consent.shared_with.contains(&user))
        })
    }

    /// Returns whether the owner's consent names guests.
    pub fn trusts_guests(&self) -> bool {
        self.valid_consent().is_some_and(|consent| !consent.shared_with.is_empty())
    }

    /// Returns whether the space is or was shared, and its owner has not consented since. A guest may have left a
    /// program behind, so the space gets nothing that belongs to its owner, and cannot reach the owner's other spaces.
    pub fn is_apart(&self) -> bool {
        (self.had_guests || !self.shares.is_empty()) && self.valid_consent().is_none()
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_transfer_or_a_further_share_ends_a_consent() {
        let [anna, bert, carl] = [1, 2, 3].map(|n| Id::from_uuid(Uuid::from_u128(n)));
        let ownership = Ownership { term: 1, user: anna };
        let consent = Consent { clone_only: true, ownership, shared_with: [bert].into() };
        assert_eq!(consent.to_string().parse(), Ok(consent.clone()));
        assert_eq!(format!("some/{ownership}").parse::<Consent>(), Err(()));
        let holds = |ownership, shared_with: &[Id<User>]| {
            let shares = shared_with.iter().map(|user| (*user, ownership)).collect();
            let consent = Some(consent.clone()).into();
            Space { ownership, shares, consent, ..Space::default() }.valid_consent().is_some()
        };
        assert!(holds(ownership, &[]) && holds(ownership, &[bert]));
        assert!(!holds(ownership, &[bert, carl]));
        assert!(!holds(Ownership { term: 3, user: anna }, &[]), "given away and back");
    }
}
