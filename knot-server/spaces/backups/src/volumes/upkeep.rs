//! rustic's part in checking and mending a repository on a keeper.

use std::collections::BTreeSet;

use rustic_core::{
    IndexedFullStatus, RepairIndexOptions, RusticResult, TreeId,
    repofile::{IndexFile, PackId},
};

use super::{error::Error, repository::Repository};

/// The relation between the index of a repository and its packs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Packs {
    /// The index names exactly the packs.
    Indexed,
    /// There are further packs, of a backup that is running or was interrupted.
    Unindexed,
    /// The index names data that the keeper lacks.
    Absent,
}

pub(super) async fn compare_packs(repository: &Repository) -> Result<Packs, Error> {
    let compared = repository.with(|open| {
        // The index first, because a running backup adds its packs before their index.
        let (mut indexed, mut marked) = (BTreeSet::new(), BTreeSet::new());
        for file in open.stream_files::<IndexFile>()? {
            let (_, file) = file?;
            indexed.extend(file.packs.iter().map(|pack| pack.id));
            marked.extend(file.packs_to_delete.iter().map(|pack| pack.id));
        }
        let stored: BTreeSet<PackId> = open.list::<PackId>()?.collect();
        Ok(if !indexed.is_subset(&stored) {
            Packs::Absent
        } else if stored.difference(&indexed).all(|pack| marked.contains(pack)) {
            Packs::Indexed
        } else {
            Packs::Unindexed
        })
    });
    compared.await
}

/// Adds the packs of interrupted backups to the index, so that later ones need not send their data. No backup may run.
pub(super) async fn index_all(repository: &Repository) -> Result<(), Error> {
    repository.with(|open| open.repair_index(&RepairIndexOptions::default(), false)).await
}

/// Makes the index match the packs, and deletes the snapshots that lack data.
pub(super) async fn forget_absent(repository: &Repository) -> Result<(), Error> {
    let damaged = repository.with(|open| {
        open.repair_index(&RepairIndexOptions::default(), false)?;
        let (snapshots, indexed) = (open.get_all_snapshots()?, open.to_indexed()?);
        let (mut intact, mut damaged) = (BTreeSet::new(), Vec::new());
        for snapshot in snapshots {
            if !is_intact(&indexed, snapshot.tree, &mut intact)? {
                damaged.push(snapshot.id.to_hex().to_string());
            }
        }
        Ok(damaged)
    });
    for id in damaged.await? {
        tracing::warn!(repository = %repository.name, %id, "deleting a damaged backup on a keeper");
        repository.forget(&id).await?;
    }
    Ok(())
}

/// Returns whether the index has everything below a directory. `intact` collects such directories.
fn is_intact(
    indexed: &rustic_core::Repository<IndexedFullStatus>,
    root: TreeId,
    intact: &mut BTreeSet<TreeId>,
) -> RusticResult<bool> {
    let (mut pending, mut seen) = (vec![root], BTreeSet::new());
    while let Some(tree) = pending.pop() {
        if intact.contains(&tree) || !seen.insert(tree) {
            continue;
        }
        if indexed.get_index_entry(&tree).is_err() {
            return Ok(false);
        }
        for node in indexed.get_tree(&tree)?.nodes {
            if node.content.iter().flatten().any(|chunk| indexed.get_index_entry(chunk).is_err()) {
                return Ok(false);
            }
            pending.extend(node.subtree);
        }
    }
    intact.extend(seen);
    Ok(true)
}
