//! The guests of a space and of its ports.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::{PortAccess, Space, restores};
use crate::{
    id::Id,
    model::User,
    schema::{Edit, MapKey},
};

/// A user with whom one port is shared. The field `port_guests` stores it as `<port>/<id of the user>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PortGuest {
    /// The port number.
    pub port: u16,
    /// The user.
    pub user: Id<User>,
}

impl MapKey for PortGuest {
    fn to_key(&self) -> String {
        format!("{}/{}", self.port, self.user)
    }

    fn from_key(key: &str) -> Option<Self> {
        let (port, user) = key.split_once('/')?;
        Some(Self { port: port.parse().ok()?, user: user.parse().ok()? })
    }
}

impl Space {
    /// Gives the share with a user its number, unless it exists already. It must precede the entry in `shares`. The share
    /// is for the files of the restores whose [marks](Space::restore_marks) its maker has `seen`.
    pub fn number_share(edit: &mut Edit<'_, Self>, user: Id<User>, seen: &[Uuid]) {
        let mut number = edit.share_number(user);
        if !edit.is_shared_with(user) {
            number = number.saturating_add(1);
            edit.put(Self::share_numbers, &user, number);
        }
        for mark in seen {
            edit.put(Self::checked_shares, &restores::key(*mark, user), number);
        }
    }

    /// Returns the number of the last share with a user; 0 if only releases up to 0.4 have shared with this user.
    pub fn share_number(&self, user: Id<User>) -> u64 {
        self.share_numbers.get(&user).copied().unwrap_or_default()
    }

    /// Returns the users with whom the space is shared, each with the number of the share.
    pub fn numbered_shares(&self) -> BTreeMap<Id<User>, u64> {
        self.shared_with().map(|user| (user, self.share_number(user))).collect()
    }

    /// Returns the users with whom a port is shared by name.
    pub fn guests_of_port(&self, port: &str) -> Vec<Id<User>> {
        match self.access_to_port(port) {
            PortAccess::Named => self.named_for_port(port).collect(),
            PortAccess::Owner | PortAccess::SignedIn | PortAccess::Public => Vec::new(),
        }
    }

    pub(super) fn named_for_port(&self, port: &str) -> impl Iterator<Item = Id<User>> {
        let (port, current) = (port.parse::<u16>().ok(), self.ownership);
        let all = self.port_guests.iter();
        all.filter(move |(guest, granted)| Some(guest.port) == port && **granted == current)
            .map(|(guest, _)| guest.user)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Ownership, PortGrant};

    #[test]
    fn the_guest_of_a_port_needs_both_grants_of_the_present_ownership() {
        let [anna, bert] = [1, 2].map(|n| Id::from_uuid(Uuid::from_u128(n)));
        let [earlier, now] = [1, 3].map(|term| Ownership { term, user: anna });
        let guest = PortGuest { port: 80, user: bert };
        assert_eq!(PortGuest::from_key(&guest.to_key()), Some(guest));
        let space = |access, ownership, named| Space {
            ownership: now,
            port_access: [("80".to_owned(), PortGrant { access, ownership })].into(),
            port_guests: [(guest, named)].into(),
            ..Space::default()
        };
        let shared = space(PortAccess::Named, now, now);
        assert_eq!(["80", "81"].map(|port| shared.guests_of_port(port)), [vec![bert], vec![]]);
        for void in [
            space(PortAccess::Owner, now, now),
            space(PortAccess::Named, earlier, now),
            space(PortAccess::Named, now, earlier),
        ] {
            assert_eq!(void.access_to_port("80"), PortAccess::Owner);
            assert_eq!(void.guests_of_port("80"), []);
        }
    }
}
