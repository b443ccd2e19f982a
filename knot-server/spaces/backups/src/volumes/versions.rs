//! Finds the snapshots in which a file or a directory differs.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, stream};
use knot_core::{agent::files::Entry, model::SnapshotRef};
use rustic_core::repofile::Node;

use super::{Repositories, error::Error, node, read::Reader};

/// How many snapshots are read at the same time.
const AT_ONCE: usize = 8;

impl Repositories {
    /// Returns each version of the entry at a path, with the first of the `snapshots` that has it. Damaged snapshots
    /// have none. The repository of the `opened` snapshot is not opened again.
    ///
    /// # Errors
    /// A repository cannot be read.
    pub async fn versions(
        &self,
        snapshots: Vec<SnapshotRef>,
        path: &[u8],
        opened: Option<Reader>,
    ) -> Result<Vec<(SnapshotRef, Entry)>, Error> {
        // Opening a repository reads its index, which all its snapshots share.
        let (mut repositories, mut reads) = (BTreeMap::<String, Reader>::new(), Vec::new());
        repositories.extend(opened.map(|reader| (reader.repository.name.clone(), reader)));
        for snapshot in snapshots {
            if !repositories.contains_key(&snapshot.repository) {
                match self.open(&snapshot).await {
                    Err(Error::Damaged(..)) => continue,
                    opened => repositories.insert(snapshot.repository.clone(), opened?),
                };
            }
            let reader = repositories.get(&snapshot.repository).cloned();
            reads.extend(reader.map(|reader| read(reader, snapshot, path)));
        }
        let mut reads = stream::iter(reads).buffered(AT_ONCE);
        let (mut versions, mut last) = (Vec::new(), None::<(SnapshotRef, Node)>);
        while let Some(found) = reads.next().await {
            let (snapshot, node) = match found {
                Err(Error::NotFound(..) | Error::Damaged(..)) => continue,
                found => found?,
            };
            let is_known = last.as_ref().is_some_and(|(of, other)| {
                are_alike(&node, other, of.repository == snapshot.repository)
            });
            let entry = node::to_entry(node::name(&node), &node).filter(|_| !is_known);
            versions.extend(entry.map(|entry| (snapshot.clone(), entry)));
            last = Some((snapshot, node));
        }
        Ok(versions)
    }
}

async fn read(
    reader: Reader,
    snapshot: SnapshotRef,
    path: &[u8],
) -> Result<(SnapshotRef, Node), Error> {
    let node = reader.open_earlier(&snapshot.id).await?.node(path).await?;
    Ok((snapshot, node))
}

/// Each repository cuts large files at other places, so the time decides between two of them.
fn are_alike(a: &Node, b: &Node, share_repository: bool) -> bool {
    let has_same_time = a.is_file() && !share_repository && a.meta.mtime == b.meta.mtime;
    (&a.node_type, a.meta.size, a.subtree) == (&b.node_type, b.meta.size, b.subtree)
        && (a.content == b.content || has_same_time)
}
