//! Groups of users, and roles.
//!
//! Every right is an element of a set in which removals win, and an empty set grants nothing. So an
//! edit in another partition cannot undo the removal of a right.

use super::{
    Provider, User,
    limits::{Amount, Resource},
};
use crate::id::Id;

crate::entity! {
    /// A group of users. Templates can be restricted to groups, and a group can have roles.
    ///
    /// Admins manage a group, or an identity provider does, never both. The id is derived from the
    /// name, which admins cannot change, or from the id at the provider. So two servers that create a
    /// group at the same time create the same one.
    pub struct Group("group", 4) {
        /// The name.
        name: Field<String>,
        /// The identity provider that manages the members; `None` if admins do.
        provider: Field<Option<Id<Provider>>>,
        /// The id of the group at the identity provider.
        external_id: Field<String>,
        /// The name of the group at the identity provider.
        external_name: Field<String>,
        /// A description for users.
        description: Field<String>,
        /// The members.
        members: Set<Id<User>> [RemovalWins],
        /// The roles that all members have, as in [`User::roles`].
        roles: Set<String> [RemovalWins],
        /// The limits of members who have none of their own. Of several groups, the largest limit
        /// applies.
        limits: Map<Resource, Amount>,
    }
}

impl Group {
    /// Returns the id of the group `name`.
    ///
    /// `incarnation` is the number of deleted groups with this name: a deleted id cannot be used
    /// again, so nobody who was added to the old group is in the new one.
    pub fn id_of(name: &str, incarnation: u32) -> Id<Self> {
        Id::from_natural_key(&[name.as_bytes(), &incarnation.to_be_bytes()])
    }
}

crate::entity! {
    /// A role that admins defined. Nobody can change what a built-in role grants: if it has a
    /// document, only `second_factor` counts.
    pub struct Role("role", 2) {
        /// The name, which never changes.
        name: Field<String>,
        /// A description for admins.
        description: Field<String>,
        /// The names of the permissions that the role grants.
        permissions: Set<String> [RemovalWins],
        /// Marks that make the role require a second factor. Lifting the requirement removes only
        /// the marks that a server holds, as with [`User::disabled`].
        second_factor: Set<String> [RemovalWins],
    }
}

impl Role {
    /// Returns the id of the role `name`. `incarnation` is as in [`Group::id_of`].
    pub fn id_of(name: &str, incarnation: u32) -> Id<Self> {
        Id::from_natural_key(&[b"role", name.as_bytes(), &incarnation.to_be_bytes()])
    }
}
