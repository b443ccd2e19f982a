//! Finds the archived files that differ from those with which a recovery has continued a space.

use std::{collections::BTreeSet, future::ready, sync::Arc};

use futures_util::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use knot_core::{
    agent::files::{Entry, Kind},
    model::{Snapshot, Space, Tree},
    replica::{Doc, Replica},
};
use rustic_core::DataId;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::{
    batch::read_chunk,
    catalogue,
    error::{Error, blocking},
    layers::{Found, Layers},
    read::Reader,
};

/// Returns the snapshots with newer work that the owner has neither fetched nor dismissed, one for each copy.
pub fn pending(replica: &Replica, space: &Doc<Space>) -> Vec<Snapshot> {
    // The recovery of an undeleted space may be under an earlier id.
    if space.recoveries.is_empty() && space.predecessor().is_none() {
        return Vec::new();
    }
    let (mut snapshots, mut seen) = (catalogue::of_space(replica, space.id()), BTreeSet::new());
    snapshots.retain(|one| {
        one.newer_work
            && !space.settled_copies.contains(&one.files_of.to_string())
            && seen.insert(one.files_of)
    });
    snapshots
}

/// Returns whether a tree of `archived` has other names, modes or contents than in `restored`. A tree that was not
/// restored counts as empty.
///
/// # Errors
/// One of the snapshots cannot be read.
pub async fn differs(archived: &Reader, restored: Option<&Reader>) -> Result<bool, Error> {
    let (ours, theirs) = (Layers::from(archived.clone()), restored.cloned().map(Layers::from));
    for tree in archived.trees() {
        let mut left = entries(Some(&ours), &tree).await?;
        let mut right = entries(theirs.as_ref(), &tree).await?;
        while let Some(one) = left.try_next().await? {
            let (Some(other), Some(restored)) = (right.try_next().await?, restored) else {
                return Ok(true);
            };
            // Each repository cuts large files at other places.
            let is_same = are_alike(&one.entry, &other.entry)
                && (one.chunks == other.chunks
                    || hash(archived, one.chunks).await? == hash(restored, other.chunks).await?);
            if !is_same {
                return Ok(true);
            }
        }
        if right.try_next().await?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the entries of a tree, without those that knot creates at a start.
async fn entries<'a>(
    layers: Option<&'a Layers>,
    tree: &Tree,
) -> Result<BoxStream<'a, Result<Found, Error>>, Error> {
    let Some(layers) = layers.filter(|layers| layers.trees().contains(tree)) else {
        return Ok(stream::empty().boxed());
    };
    let all = layers.walk(tree).await?;
    Ok(all.try_filter(|found| ready(!is_mount_point(&found.entry))).boxed())
}

/// Returns whether an entry is the root, or the link with which platform `local` mounts a volume.
fn is_mount_point(entry: &Entry) -> bool {
    let Kind::Symlink { target } = &entry.kind else { return entry.path.is_empty() };
    let target = String::from_utf8_lossy(target);
    let volume = target.strip_suffix("/data").and_then(|path| path.rsplit_once("/volumes/"));
    volume.is_some_and(|(_, id)| Uuid::try_parse(id).is_ok())
}

/// Ignores times, owners and attributes, which can change without any work when files reach another server.
fn are_alike(a: &Entry, b: &Entry) -> bool {
    (&a.path, &a.kind, a.mode) == (&b.path, &b.kind, b.mode)
}

async fn hash(reader: &Reader, chunks: Vec<DataId>) -> Result<[u8; 32], Error> {
    let mut hash = Sha256::new();
    for id in chunks {
        let indexed = Arc::clone(&reader.indexed);
        let add = blocking(move || read_chunk(&indexed, id).map(|chunk| hash.chain_update(chunk)));
        hash = add.await?;
    }
    Ok(hash.finalize().into())
}
