//! The grants of a space, and their makers. Its owner and several admins can make the same grant.

use uuid::Uuid;

use super::{PortAccess, PortGuest, Space};
use crate::{
    id::Id,
    model::User,
    schema::{Edit, Elements as _, MapKey},
};

/// An access to a space for somebody other than its owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Grant {
    /// This user may use the space.
    Share(Id<User>),
    /// This user may accept the space as their own.
    Offer(Id<User>),
    /// A user may open a port.
    PortGuest(PortGuest),
    /// All users may open this port.
    SignedIn(u16),
    /// Everybody may open this port.
    Public(u16),
}

/// A grant with one of its makers. The field `granted_by` stores it as `<id of the maker>/<kind>/<user or port>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MadeGrant {
    /// The grant.
    pub grant: Grant,
    /// The user who has made it.
    pub maker: Id<User>,
}

impl Grant {
    /// Returns the grant that opens a port to these visitors, unless they are only certain users.
    pub fn of_port(port: u16, access: PortAccess) -> Option<Self> {
        match access {
            PortAccess::Owner | PortAccess::Named => None,
            PortAccess::SignedIn => Some(Self::SignedIn(port)),
            PortAccess::Public => Some(Self::Public(port)),
        }
    }

    /// Returns the key of the space's document that stores the grant.
    pub fn key(self) -> String {
        match self {
            Self::Share(user) => Space::shares.key_of(&user),
            Self::Offer(user) => Space::offers.key_of(&user),
            Self::PortGuest(guest) => Space::port_guests.key_of(&guest),
            Self::SignedIn(port) | Self::Public(port) => {
                Space::port_access.key_of(&port.to_string())
            }
        }
    }
}

impl MapKey for MadeGrant {
    fn to_key(&self) -> String {
        let maker = self.maker;
        match self.grant {
            Grant::Share(user) => format!("{maker}/share/{user}"),
            Grant::Offer(user) => format!("{maker}/offer/{user}"),
            Grant::PortGuest(guest) => format!("{maker}/named/{}", guest.to_key()),
            Grant::SignedIn(port) => format!("{maker}/signed-in/{port}"),
            Grant::Public(port) => format!("{maker}/public/{port}"),
        }
    }

    fn from_key(key: &str) -> Option<Self> {
        let (maker, rest) = key.split_once('/')?;
        let grant = match rest.split_once('/')? {
            ("share", user) => Grant::Share(user.parse().ok()?),
            ("offer", user) => Grant::Offer(user.parse().ok()?),
            ("named", guest) => Grant::PortGuest(PortGuest::from_key(guest)?),
            ("signed-in", port) => Grant::SignedIn(port.parse().ok()?),
            ("public", port) => Grant::Public(port.parse().ok()?),
            _ => return None,
        };
        Some(Self { grant, maker: maker.parse().ok()? })
    }
}

impl Space {
    /// Returns the stored grants of the present ownership.
    pub fn grants(&self) -> Vec<Grant> {
        let offers = self.offers.keys().filter(|user| self.is_offered_to(**user));
        let mut all = Vec::from_iter(offers.copied().map(Grant::Offer));
        all.extend(self.shared_with().map(Grant::Share));
        for text in self.port_access.keys() {
            let Ok(port) = text.parse() else { continue };
            let guests = self.guests_of_port(text).into_iter();
            all.extend(guests.map(|user| Grant::PortGuest(PortGuest { port, user })));
            all.extend(Grant::of_port(port, self.access_to_port(text)));
        }
        all
    }

    /// Names a maker of a grant, whose account has had this number of takeovers. It must be part of the edit that
    /// stores the grant.
    pub fn name_maker(edit: &mut Edit<'_, Self>, made: MadeGrant, takeovers: u64) {
        if !edit.grants().contains(&made.grant) {
            // These have made a grant that has ended since.
            edit.retain_keys(Self::granted_by, |old| old.grant != made.grant || *old == made);
        }
        edit.put(Self::granted_by, &made, takeovers);
    }

    /// Ends a share. The guest may have left a program behind, so the owner's consent ends too.
    pub fn end_share(edit: &mut Edit<'_, Self>, guest: Id<User>) {
        // A consent that the share has ended must not return.
        if edit.consent.is_some() && (edit.is_shared_with(guest) || edit.valid_consent().is_none())
        {
            edit.set(Self::consent, None);
        }
        if edit.shares.contains_key(&guest) {
            edit.set(Self::had_guests, true);
        }
        edit.remove_entry(Self::shares, &guest);
    }

    /// Returns the makers of a grant, each with the number of their takeovers at that time.
    pub fn makers(&self, grant: Grant) -> impl Iterator<Item = (Id<User>, u64)> {
        let first = MadeGrant { grant, maker: Id::from_uuid(Uuid::nil()) };
        let named = self.granted_by.range(first..).take_while(move |(one, _)| one.grant == grant);
        named.map(|(made, takeovers)| (made.maker, *takeovers))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_grant_has_its_own_key_and_its_own_makers() {
        let [user, maker] = [1, 2].map(|n| Id::from_uuid(Uuid::from_u128(n)));
        let guest = Grant::PortGuest(PortGuest { port: 80, user });
        let all =
            [Grant::Share(user), Grant::Offer(user), guest, Grant::SignedIn(80), Grant::Public(80)];
        let made = all.map(|grant| MadeGrant { grant, maker });
        assert_eq!(made.map(|one| MadeGrant::from_key(&one.to_key())), made.map(Some));
        let space = Space { granted_by: made.into_iter().zip(0..).collect(), ..Space::default() };
        for (grant, takeovers) in all.into_iter().zip(0..) {
            assert_eq!(Vec::from_iter(space.makers(grant)), [(maker, takeovers)]);
        }
    }
}
