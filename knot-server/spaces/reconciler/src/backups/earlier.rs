//! Finds the archives that got no backup under the earlier ids of an undeleted space, and queues them under its last one.

use std::collections::BTreeSet;

use knot_backups::volumes::lineage;
use knot_core::{generation::Generation, id::Id, model::Space};
use knot_facts::{
    backups::{
        archive_sets::{ArchiveSet, last_owner},
        coverage::Coverage,
        due::{Facts, last_use},
    },
    failure::Failure,
};
use knot_records::AsideRecord;

use super::record::{self, Event};
use crate::{
    context::Context,
    files::{Archived, origins},
};

/// Queues each set that has an archive which no later id has listed. A set grows as its volumes pass to the space.
pub(super) async fn queue(
    context: &Context,
    space: Id<Space>,
    archives: &[Archived],
) -> Result<(), Failure> {
    let mut listed = BTreeSet::from_iter(record::read(context, space).archives);
    for id in Vec::from_iter(lineage::ids(&context.replica, space).skip(1)) {
        for mut set in unsaved(context, id) {
            set.entry.1.retain(|name| archives.iter().any(|one| one.name == *name));
            if set.entry.1.iter().any(|name| !listed.contains(name)) {
                listed.extend(set.entry.1.iter().cloned());
                record::write(context, space, Event::ArchivesInherited(Box::new(set))).await?;
            }
        }
        listed.extend(record::read(context, id).archives);
    }
    Ok(())
}

/// Returns the archives that the earlier ids of a space have listed.
pub(super) fn listed(context: &Context, space: Id<Space>) -> BTreeSet<String> {
    let earlier = lineage::ids(&context.replica, space).skip(1);
    earlier.flat_map(|id| record::read(context, id).archives).collect()
}

/// Returns whether any archives got no backup under an earlier id. This asks no engine.
pub(super) fn has_unsaved(context: &Context, space: Id<Space>) -> bool {
    lineage::ids(&context.replica, space).skip(1).any(|id| !unsaved(context, id).is_empty())
}

/// Returns the earlier id under which an entry of the queue was archived, if there is one.
pub(super) fn origin(
    context: &Context,
    space: Id<Space>,
    (last, names): &(Generation, Vec<String>),
) -> Option<Id<Space>> {
    let has_them = |set: &ArchiveSet| {
        set.entry.0 == *last && names.iter().all(|name| set.entry.1.contains(name))
    };
    let earlier = lineage::ids(&context.replica, space).skip(1);
    earlier.filter(|id| unsaved(context, *id).iter().any(has_them)).last()
}

/// Returns the sets that have no backup under the id of a deleted space: its queue, and its last files.
fn unsaved(context: &Context, id: Id<Space>) -> Vec<ArchiveSet> {
    let Context { replica, me, .. } = context;
    let known = ArchiveSet::all(replica, id, *me);
    let entries = record::read(context, id).queued.into_iter().chain([last_files(context, id)]);
    let with_owner = |entry: (Generation, Vec<String>)| {
        let owner = known.iter().find(|set| set.entry == entry).and_then(|set| set.owner);
        let owner = owner
            .or_else(|| Facts::read(&Coverage::read(replica), id, *me).as_ref().map(last_owner));
        ArchiveSet { entry, owner, backup: None }
    };
    entries.filter(|(_, names)| !names.is_empty()).map(with_owner).collect()
}

/// Returns the archives with the last files of a deleted space, if any of them got no backup under its id.
fn last_files(context: &Context, id: Id<Space>) -> (Generation, Vec<String>) {
    let AsideRecord { terms, mut left, .. } = origins::read(context, id);
    let (last, prefix) = (last_use(&crate::record::read(context, id)), id.uuid().to_string());
    // The home directory may have a backup of its own. But a notice names one backup, which must have all files.
    if !left.is_empty() && !left.iter().any(|name| name.starts_with(&prefix)) {
        let home =
            terms.into_iter().rfind(|(name, term)| *term == last.term && name.starts_with(&prefix));
        left.extend(home.map(|(name, _)| name));
    }
    (last, Vec::from_iter(left))
}
