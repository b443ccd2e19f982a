//! Finds out whether the files of a space have changed, without a request to the backup store.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use knot_core::{
    agent::files::{Item, Stamp},
    model::Tree,
};
use knot_facts::failure::Failure;

use crate::files::{Files, Items as _};

/// Maximum number of files that a listing remembers, with 16 bytes each. A tree with more files
/// always counts as changed.
const MAX_STAMPS: usize = 1 << 20;

/// The trees of a space, as its last backup has read them.
pub(super) type Listings = BTreeMap<Tree, Listing>;

/// A summary of the stream of one tree.
#[derive(Default)]
pub(super) struct Listing {
    stamps: Vec<Stamp>,
    /// A space that forges a collision only loses its own backups.
    hash: DefaultHasher,
}

impl Listing {
    pub(super) fn add(&mut self, item: &Item) {
        add_to_hash(&mut self.hash, item);
        if let Item::Entry(entry) | Item::Unchanged(entry) = item
            && self.stamps.len() < MAX_STAMPS
        {
            self.stamps.extend(entry.stamp());
        }
    }

    async fn is_current(&self, files: &Files, tree: &Tree) -> Result<bool, Failure> {
        let (mut reader, mut hash) = (files.read(tree, &self.stamps).await?, DefaultHasher::new());
        while let Some(item) = reader.next().await? {
            match &item {
                Item::Data(_) | Item::Hole(_) => return Ok(false),
                Item::Entry(entry) if entry.changed.is_none() => return Ok(false),
                _ => add_to_hash(&mut hash, &item),
            }
        }
        Ok(hash.finish() == self.hash.finish())
    }
}

/// The time of the inode's last change also covers modes, owners and attributes.
fn add_to_hash(hash: &mut DefaultHasher, item: &Item) {
    match item {
        Item::Entry(entry) | Item::Unchanged(entry) => {
            (&entry.path, entry.inode, entry.changed).hash(hash);
        }
        Item::Problem(problem) => problem.path.hash(hash),
        Item::Data(_) | Item::Hole(_) | Item::End => {}
    }
}

/// Returns whether the files are certainly still those of the listings.
pub(super) async fn are_current(listings: &Listings, files: &Files) -> bool {
    for (tree, listing) in listings {
        if !listing.is_current(files, tree).await.unwrap_or(false) {
            return false;
        }
    }
    listings.keys().eq(&files.trees())
}
