//! Shares, offers and shared ports count only as long as the right of their maker.

use knot_core::{
    id::Id,
    model::{Grant, MadeGrant, Space, User},
    replica::{Batch, Replica},
    schema::Edit,
};
use knot_server_state::{access::Caller, app::App, problem::Problem};

/// A user, with the number of takeovers that the account has had.
#[derive(Clone, Copy, Debug)]
pub struct Maker {
    user: Id<User>,
    takeovers: u64,
}

impl Maker {
    /// Returns the maker of a caller's grants.
    pub fn of(app: &App, caller: &Caller) -> Result<Self, Problem> {
        let user = app.replica.get(caller.user).ok_or_else(Problem::internal)?;
        Ok(Self { user: caller.user, takeovers: user.takeover_count() })
    }

    /// Names this maker in the edit that stores a grant.
    pub fn sign(self, edit: &mut Edit<'_, Space>, grant: Grant) {
        Space::name_maker(edit, MadeGrant { grant, maker: self.user }, self.takeovers);
    }
}

/// Lets a batch remove what a thief of an account may have used in the spaces of others: the shares with that user, and
/// what only that user has granted.
pub(crate) fn end_those_of(replica: &Replica, user: Id<User>, batch: &mut Batch) {
    let of_user = move |space: &Space| {
        let is_only_maker = |grant| space.makers(grant).map(|(maker, _)| maker).eq([user]);
        let mut grants = space.grants();
        grants.retain(|grant| *grant == Grant::Share(user) || is_only_maker(*grant));
        grants
    };
    for space in replica.list::<Space>() {
        if space.owner() != user && !of_user(&space).is_empty() {
            batch.edit(space.id(), move |edit| {
                of_user(edit).into_iter().for_each(|grant| end(edit, grant));
                Ok(())
            });
        }
    }
}

/// Removes a grant.
pub(crate) fn end(edit: &mut Edit<'_, Space>, grant: Grant) {
    match grant {
        Grant::Share(guest) => Space::end_share(edit, guest),
        Grant::Offer(recipient) => edit.remove_entry(Space::offers, &recipient),
        Grant::PortGuest(guest) => edit.remove_entry(Space::port_guests, &guest),
        Grant::SignedIn(port) | Grant::Public(port) => {
            edit.remove_entry(Space::port_access, &port.to_string())
        }
    }
}
