//! What a user's roles and groups grant now. Requests check it, and so does each use of a secret.

pub mod principal;
pub mod roles;

use std::collections::BTreeSet;

use knot_core::{
    id::Id,
    model::{Grant, Group, Space, Template, User},
    replica::{Doc, Replica},
};

use crate::roles::{Permission, Permissions, of_role, requires_second_factor};

/// Returns whether the shares, offers, public ports and consent of a space count. They end with a reset of its
/// owner, before any server has written that.
pub fn grants_hold(replica: &Replica, space: &Space) -> bool {
    replica.get(space.owner()).is_none_or(|owner| !space.predates(owner.takeover_count()))
}

/// Returns whether the owner of a space is disabled. The space then must not run, and its shared ports, forwards and
/// schedule rest until the owner is enabled again.
pub fn is_suspended(replica: &Replica, space: &Space) -> bool {
    replica.get(space.owner()).is_some_and(|owner| !owner.disabled.is_empty())
}

/// Returns whether a stored grant counts now. That of an admin rests while the admin could not make it again, and ends
/// with the admin's reset. So does an offer of the owner.
pub fn is_upheld(replica: &Replica, space: &Space, grant: Grant) -> bool {
    let upholds = |(maker, takeovers): (Id<User>, u64)| {
        let is_owner = maker == space.owner();
        let could_grant = |maker: Doc<User>| {
            let (permissions, _) = rights(replica, &maker);
            let may = may_enter_all(permissions)
                || (is_owner && permissions.contains(Permission::OwnSpaces));
            may && maker.disabled.is_empty() && maker.takeover_count() <= takeovers
        };
        (is_owner && !matches!(grant, Grant::Offer(_)))
            || replica.get(maker).is_some_and(could_grant)
    };
    let mut makers = space.makers(grant).peekable();
    // A grant of an older server has no maker until this one has read the history.
    let unnamed = makers.peek().is_none().then(|| (space.owner(), space.takeovers_of_owner()));
    grants_hold(replica, space) && makers.chain(unnamed).any(upholds)
}

/// Returns whether these permissions open the spaces of all users.
fn may_enter_all(permissions: Permissions) -> bool {
    permissions.contains(Permission::SeeSpaces) && permissions.contains(Permission::EnterSpaces)
}

/// Returns whether a user may accept a space now.
pub fn is_offer_open(replica: &Replica, space: &Space, recipient: Id<User>) -> bool {
    space.is_offered_to(recipient) && is_upheld(replica, space, Grant::Offer(recipient))
}

/// Returns whether a space is shared with a user now.
pub fn is_share_open(replica: &Replica, space: &Space, guest: Id<User>) -> bool {
    space.is_shared_with(guest)
        && !space.has_missed_restore(guest)
        && !is_reset_since_share(replica, space, guest)
        && is_upheld(replica, space, Grant::Share(guest))
}

/// Returns whether a reset of the guest's account has ended a share, before any server has written that.
pub fn is_reset_since_share(replica: &Replica, space: &Space, guest: Id<User>) -> bool {
    replica.get(guest).is_some_and(|user| space.share_predates(guest, user.takeover_count()))
}

/// Returns whether a user may use a template now, and with it the template's secrets.
pub fn may_use_template(replica: &Replica, user: Id<User>, template: &Template) -> bool {
    template.everybody == Some(true)
        || replica.get(user).is_some_and(|user| {
            let (permissions, groups) = rights(replica, &user);
            admits(template, permissions, &groups)
        })
}

/// Returns whether a template is for users with these permissions and groups.
pub fn admits(template: &Template, permissions: Permissions, groups: &BTreeSet<Id<Group>>) -> bool {
    permissions.contains(Permission::Templates)
        || template.everybody == Some(true)
        || !template.groups.is_disjoint(groups)
}

/// Returns what a user may do according to the roles of the user and of the user's groups, and
/// these groups. Roles that require a second factor are included.
pub fn rights(replica: &Replica, user: &Doc<User>) -> (Permissions, BTreeSet<Id<Group>>) {
    let rights = Rights::of(replica, user);
    (rights.with_second_factor, rights.groups)
}

/// Returns the groups that a user is a member of.
pub fn groups_of(replica: &Replica, user: Id<User>) -> Vec<Doc<Group>> {
    let by_member = replica.shared_index(|group: &Doc<Group>| group.members.clone());
    by_member.key(user).take(usize::MAX).docs
}

/// The permissions from the roles of a user and of the user's groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rights {
    /// Permissions from the roles that require no second factor.
    always: Permissions,
    /// Permissions from all roles.
    with_second_factor: Permissions,
    /// The groups of which the user is a member.
    pub groups: BTreeSet<Id<Group>>,
}

impl Rights {
    /// Returns what a user's roles and groups grant.
    pub fn of(replica: &Replica, user: &Doc<User>) -> Self {
        let account = Permissions::from_iter([Permission::Account]);
        let groups = BTreeSet::new();
        let mut rights = Self { always: account, with_second_factor: account, groups };
        rights.add(replica, &user.roles);
        for group in groups_of(replica, user.id()) {
            rights.groups.insert(group.id());
            rights.add(replica, &group.roles);
        }
        rights
    }

    fn add(&mut self, replica: &Replica, roles: &BTreeSet<String>) {
        for role in roles {
            let granted = of_role(replica, role);
            self.with_second_factor = self.with_second_factor.and(granted);
            if !requires_second_factor(replica, role) {
                self.always = self.always.and(granted);
            }
        }
    }

    /// Returns what the user may do with a credential that has a second factor, or has none.
    pub fn permissions(&self, second_factor: bool) -> Permissions {
        if second_factor { self.with_second_factor } else { self.always }
    }

    /// Returns whether a second factor gives the user more permissions.
    pub fn need_second_factor(&self) -> bool {
        self.always != self.with_second_factor
    }
}
