//! Releases up to 0.4 have no sets, and queue the backups of archives in [`SpaceBackups`]. Nothing changes those queues
//! any longer. They count for an archive until its server records a set for it.

use std::collections::BTreeSet;

use knot_backups::volumes::lineage;
use knot_core::{
    generation::Generation,
    id::{DocId, Id, Kind, ServerId},
    model::{Space, User},
    replica::Replica,
};
use knot_records::{AsideSet, Saving, Snapshot, SpaceBackups};
use serde::Deserialize;

/// The kind of the subjects of the records that are lists of [`FormerSet`].
const KIND: Kind = Kind::new("archive-sets");

/// The generation that has used archives together, and their names.
type Entry = (Generation, Vec<String>);

/// An entry that release 0.4.0 has queued, or has backed up on a keeper.
#[derive(Default, Deserialize)]
#[serde(default)]
struct FormerSet {
    entry: Entry,
    owner: Option<Id<User>>,
    backup: Option<Snapshot>,
}

/// Returns what a server's queues know about an archive. The set has no id, and no disks if its entry is forgotten.
pub(crate) fn find(
    replica: &Replica,
    space: Id<Space>,
    server: ServerId,
    name: &str,
) -> Option<AsideSet> {
    lineage::ids(replica, space).find_map(|id| {
        let record = replica.record(SpaceBackups::subject(id), server)?;
        let sets = replica.record(DocId { kind: KIND, uuid: id.uuid() }, server);
        convert(record, sets.unwrap_or_default(), name)
    })
}

fn convert(record: SpaceBackups, sets: Vec<FormerSet>, name: &str) -> Option<AsideSet> {
    let has_it = |(_, names): &Entry| names.iter().any(|one| one == name);
    let queued = record.queued.into_iter().find(has_it);
    let done = match queued {
        Some(_) => BTreeSet::new(),
        None => Some(BTreeSet::from_iter(record.archives)).filter(|all| all.contains(name))?,
    };
    let FormerSet { entry, owner, backup } =
        sets.into_iter().rfind(|set| has_it(&set.entry)).unwrap_or_default();
    let (last_used, names) = queued.unwrap_or(entry);
    let mut set = AsideSet {
        last_used,
        disks: names.into_iter().collect(),
        saving: Some(Saving { owner, done, ..Saving::default() }),
        ..AsideSet::default()
    };
    set.link(backup.as_ref());
    Some(set)
}

#[cfg(test)]
mod tests {
    use knot_core::clock::Timestamp;

    use super::*;

    #[test]
    fn only_queued_archives_are_due_and_a_repetition_keeps_its_moment() {
        let entry = |name: &str| (Generation { term: 1, n: 2 }, vec![name.to_owned()]);
        let find = |name: &str| {
            let record = SpaceBackups {
                archives: ["saved", "lost"].map(str::to_owned).into(),
                queued: vec![entry("lost")],
                ..SpaceBackups::default()
            };
            let backup = Snapshot { time: Timestamp(7), newer_work: true, ..Snapshot::default() };
            let sets = vec![FormerSet { entry: entry("lost"), owner: None, backup: Some(backup) }];
            convert(record, sets, name)
        };
        assert_eq!(find("other"), None);
        let saved = AsideSet { disks: ["saved".to_owned()].into(), ..find("saved").unwrap() };
        assert!(saved.saving.is_some() && !saved.is_due());
        let lost = find("lost").unwrap();
        assert!(lost.is_due());
        assert_eq!(lost.last_used, entry("lost").0);
        let Saving { time, is_newer, .. } = lost.saving.unwrap();
        assert_eq!((time, is_newer), (Some(Timestamp(7)), Some(true)));
    }
}
