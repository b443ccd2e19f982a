//! The part of a backup that a new space begins with, if it does not get all of it.
//!
//! Until the files arrive, each tree is an entry of [`volume_restores`](struct@Space) with the key `FROM=TO`. No name of a
//! volume has that form.

use std::collections::BTreeMap;

use knot_core::{
    model::{SnapshotRef, Space, Tree},
    schema::Edit,
};

/// Trees of the backup, each with the tree of the new space that gets its files. An empty map stands for all trees.
pub type FirstTrees = BTreeMap<Tree, Tree>;

/// Writes the choice into the edit that creates a space.
pub fn request(edit: &mut Edit<'_, Space>, snapshot: &SnapshotRef, trees: &FirstTrees) {
    for (from, to) in trees {
        edit.put(Space::volume_restores, &format!("{from}={to}"), snapshot.clone());
    }
}

/// Returns the choice of a space.
pub fn of(space: &Space) -> FirstTrees {
    let pairs = space.volume_restores.keys().filter_map(|key| key.split_once('='));
    pairs.filter_map(|(from, to)| from.parse::<Tree>().ok().zip(to.parse::<Tree>().ok())).collect()
}

/// Ends the choice, because the space has its files.
pub fn end(edit: &mut Edit<'_, Space>) {
    edit.retain_keys(Space::volume_restores, |key: &String| !key.contains('='));
}
