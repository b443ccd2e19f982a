//! Finds users by name.
//!
//! Names that differ only in letter case are one name. Earlier releases and partitions can still have
//! created both `anna` and `ANNA`; each of them then answers to its exact spelling.

use std::sync::Arc;

use knot_core::{
    id::Id,
    model::User,
    names::{LookupError, Purpose},
    replica::{Doc, Index, Replica},
};
use uuid::Uuid;

use super::deletions::{Deletions, recent};
use crate::trigrams;

/// Returns the user with this name. If two partitions each created one, this is the older; the
/// other one's name gets a suffix from its id, see [`knot_core::names`].
pub fn find(replica: &Replica, name: &str) -> Option<Doc<User>> {
    let exactly = |name: &str| find_id(replica, name, Purpose::Reading).ok();
    let id = exactly(name).or_else(|| exactly(&stored_spelling(replica, name)?))?;
    replica.get(Id::from_uuid(id))
}

/// Returns the users whose name is this one in any letter case, oldest first.
pub fn in_any_case(replica: &Replica, name: &str) -> Vec<Doc<User>> {
    let index = replica.shared_index(|user: &Doc<User>| [user.name.to_ascii_lowercase()]);
    index.key(name.trim().to_ascii_lowercase()).take(usize::MAX).docs
}

/// Returns how a user spells a name that nobody has exactly; `None` unless there is one spelling.
pub fn stored_spelling(replica: &Replica, name: &str) -> Option<String> {
    let users = in_any_case(replica, name);
    let spelling =
        users.first().filter(|first| users.iter().all(|user| user.name == first.name))?;
    // A repeated request to delete `anna` must not delete `ANNA`.
    let deleted =
        Deletions::<User>::read(replica, |all| all.named_since(replica, name, recent(replica)));
    deleted.is_empty().then(|| spelling.name.clone())
}

/// Returns the id of the user that a name refers to.
pub(crate) fn find_id(
    replica: &Replica,
    name: &str,
    purpose: Purpose,
) -> Result<Uuid, LookupError> {
    let live = |name: &str| stored_as(replica, name);
    super::around(replica, name, purpose, live, |_| Some(())).find(&(), name, purpose)
}

/// Returns the users with a stored name, oldest first.
pub fn stored_as(replica: &Replica, name: &str) -> Vec<Doc<User>> {
    by_name(replica).key(name.to_owned()).take(usize::MAX).docs
}

/// Returns all users by their stored names.
pub fn by_name(replica: &Replica) -> Index<User, String> {
    replica.shared_index(|user: &Doc<User>| [user.name.clone()])
}

/// Returns users that include all whose names contain each word, sorted by name.
pub fn candidates(replica: &Replica, words: &[String]) -> impl Iterator<Item = Doc<User>> + use<> {
    // Words without a trigram find all users under `None`.
    let index = replica.shared_index(|user: &Doc<User>| {
        let name = Arc::<str>::from(user.name.as_str());
        let trigrams = trigrams::of(&[&name]).into_iter().map(Some).chain([None]);
        trigrams.map(move |trigram| (trigram, Arc::clone(&name)))
    });
    let rarest = trigrams::of(words).into_iter().min_by_key(|one| index.prefix(Some(*one)).count());
    index.prefix(rarest).iter().map(|(_, user)| user)
}
