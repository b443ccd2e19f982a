//! Finds spaces by name, and returns their display names.

use knot_core::{
    id::Id,
    model::{Space, User},
    names::{LookupError, Names, Purpose},
    replica::{Doc, Replica},
};
use knot_facts::indexes::{Among, with_alt_name};
use uuid::Uuid;

use super::deletions::{Deletions, may_be_meant};
use crate::problem::{Code, Problem};

/// The name of a space as users type it: `NAME`, or `USER+NAME`.
pub struct TypedName<'a> {
    /// The name without its owner.
    pub name: &'a str,
    owner: Owner,
}

#[derive(PartialEq, Eq)]
enum Owner {
    Any,
    Unknown,
    User(Id<User>),
}

impl<'a> TypedName<'a> {
    /// Splits the owner off a name.
    pub fn read(replica: &Replica, text: &'a str) -> Self {
        let Some((owner, name)) = text.split_once('+') else {
            return Self { name: text, owner: Owner::Any };
        };
        let user = super::users::find(replica, owner);
        Self { name, owner: user.map_or(Owner::Unknown, |user| Owner::User(user.id())) }
    }

    /// Returns whether the name can mean a space of this user.
    pub fn allows(&self, owner: Id<User>) -> bool {
        self.owner == Owner::Any || self.owner == Owner::User(owner)
    }
}

/// Returns the display name of a space; the stored one if the space is deleted.
pub(crate) fn display_name(replica: &Replica, space: &Doc<Space>) -> String {
    let owner = Among::Owner(space.owner());
    let oldest = owner.named(replica, &space.name).first();
    if oldest.is_none_or(|oldest| oldest.id() == space.id()) {
        return space.name.clone();
    }
    let names = around(replica, owner, &space.name, Purpose::Reading, |_| true);
    names.of(space.id().uuid()).unwrap_or(&space.name).to_owned()
}

/// Returns the space of this owner that a name refers to.
pub(crate) fn find(
    replica: &Replica,
    owner: Id<User>,
    name: &str,
    purpose: Purpose,
) -> Result<Uuid, LookupError> {
    let live = |name: &str| Among::Owner(owner).named(replica, name).take(usize::MAX).docs;
    super::find(replica, (&owner, name), purpose, live, |space| Some(space.owner()))
}

/// Returns the space that a name refers to, among those of all owners that `may_see` accepts.
pub(crate) fn find_among(
    replica: &Replica,
    name: &str,
    purpose: Purpose,
    may_see: impl Fn(&Space) -> bool,
) -> Result<Uuid, LookupError> {
    around(replica, Among::All, name, purpose, may_see).find_anywhere(name, purpose)
}

/// Returns whether a space of this owner, other than `except`, has a name or such an alternative one.
pub fn is_taken(replica: &Replica, owner: Id<User>, name: &str, except: Option<Id<Space>>) -> bool {
    find(replica, owner, name, Purpose::Reading).is_ok_and(|id| Some(id) != except.map(Id::uuid))
        || with_alt_name(replica, owner, name).iter().any(|space| Some(space.id()) != except)
}

fn around(
    replica: &Replica,
    among: Among,
    name: &str,
    purpose: Purpose,
    counts: impl Fn(&Space) -> bool,
) -> Names<Id<User>> {
    let live = |name: &str| among.named(replica, name).take(usize::MAX).docs;
    let scope =
        |space: &Doc<Space>| (among.contains(space) && counts(space)).then(|| space.owner());
    super::around(replica, name, purpose, live, scope)
}

/// Returns an error if `name`, which now refers to `id`, may have referred to a deleted space that this
/// server never had.
pub(crate) fn rule_out_nameless(replica: &Replica, name: &str, id: Uuid) -> Result<(), Problem> {
    if !may_be_meant() || !Deletions::<Space>::read(replica, Deletions::has_nameless) {
        return Ok(());
    }
    let detail = format!(
        "`{name}` may also mean a space that was deleted in the last minutes: if you mean the one that \
         exists, use its id {id}"
    );
    Err(Problem::new(Code::AmbiguousName, detail))
}
