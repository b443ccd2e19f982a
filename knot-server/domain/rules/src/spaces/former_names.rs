//! The names that a space has had. Links still have them, and so does the environment of a running space.

use std::collections::BTreeSet;

use knot_core::{
    clock::Timestamp,
    id::Id,
    model::{Space, User},
    replica::{Doc, Replica},
    schema::Edit,
};
use knot_server_state::names::{deletions::Deletions, users};

/// Maximum number of former names of a space.
const MAX_NAMES: usize = 128;

fn entry(owner: Id<User>, name: &str) -> String {
    format!("{owner}/{name}")
}

/// Records a name that the space has under its present owner.
pub(super) fn record(edit: &mut Edit<'_, Space>, name: &str) {
    let excess = Vec::from_iter(edit.former_names.iter().skip(MAX_NAMES - 1).cloned());
    for one in &excess {
        edit.remove(Space::former_names, one);
    }
    let entry = entry(edit.owner(), name);
    edit.insert(Space::former_names, &entry);
}

/// Returns the former names that a space had under an owner.
pub(super) fn under(space: &Space, owner: Id<User>) -> impl Iterator<Item = &str> {
    let prefix = entry(owner, "");
    space.former_names.iter().filter_map(move |one| one.strip_prefix(&prefix))
}

/// Returns the spaces that had any former name under an owner.
pub(super) fn once_of(replica: &Replica, owner: Id<User>) -> Vec<Doc<Space>> {
    let index = replica.shared_index(|space: &Doc<Space>| {
        let owners =
            space.former_names.iter().filter_map(|one| one.split_once('/')?.0.parse().ok());
        BTreeSet::<Id<User>>::from_iter(owners)
    });
    index.key(owner).take(usize::MAX).docs
}

/// Returns the spaces that had this name under a user called `owner`, who may have been deleted or undeleted since.
pub fn find(replica: &Replica, owner: &str, name: &str) -> Vec<Doc<Space>> {
    let deleted =
        Deletions::<User>::read(replica, |all| all.named_since(replica, owner, Timestamp(0)));
    let owners = users::find(replica, owner).into_iter().chain(deleted);
    let index = replica.shared_index(|space: &Doc<Space>| space.former_names.clone());
    // The newest space is the likeliest.
    let spaces = |owner: Doc<User>| {
        index.key(entry(owner.id(), name)).take(usize::MAX).docs.into_iter().rev()
    };
    owners.flat_map(spaces).collect()
}
