//! Reads from the replica which policy and which pins apply to the snapshots of a space.

use std::collections::BTreeMap;

use knot_core::{
    id::{Id, ServerId},
    model::{Fill, Server, SnapshotRef, Source, Space, Template},
    replica::{Doc, Replica},
};
use knot_records::{AsideRecord, BackupReason, Snapshot, SpaceBackups};

use super::{
    pins::{self, Pins, references},
    policy::{DAY, MONTH, Policy, WEEK},
    reason::Reason,
    verdict::{self, Lists, Verdict},
};
use crate::{
    cuts::status::Drills,
    keepers::{self, Mode, Place, removal_of},
    volumes::{catalogue, lineage, loose, newer_work, records::last_document},
};

/// Returns the reasons of each snapshot in the catalogue of a space, the most telling first. A snapshot without any is
/// about to go. A keeper that lacks room holds fewer.
pub fn why_kept(replica: &Replica, space: Id<Space>) -> BTreeMap<SnapshotRef, Vec<Reason>> {
    let mut reasons = BTreeMap::new();
    for id in lineage::ids(replica, space) {
        let retention = Retention::read(replica, id);
        let copies = keepers::left_by_removed(replica, id).into_iter();
        let copies =
            copies.map(|(by, snapshots)| (by, SpaceBackups { snapshots, ..Default::default() }));
        let records = replica.all_records::<SpaceBackups>(SpaceBackups::subject(id));
        let mut found = BTreeMap::new();
        for (writer, record) in records.into_iter().chain(copies) {
            for place in Place::all_in(&record.snapshots) {
                found.extend(retention.judge(writer, &record, place, false).reasons);
            }
        }
        reasons.extend(retention.all.iter().filter_map(|one| found.remove_entry(&one.reference)));
    }
    reasons
}

/// Returns whether a space, which may be deleted, has yet to get its files from a snapshot.
pub fn is_awaited(replica: &Replica, snapshot: &SnapshotRef) -> bool {
    let mut spaces = restored_from(replica, snapshot).into_iter().chain(replica.all_deleted());
    spaces.any(|space| space.pending_fill().is_some() && source(&space.fill) == Some(snapshot))
}

/// A server's knowledge about the snapshots under one id of a space.
pub struct Retention<'a> {
    replica: &'a Replica,
    id: Id<Space>,
    /// The last id of the space, which the following fields describe.
    last: Id<Space>,
    documents: Option<(Doc<Space>, Doc<Template>)>,
    has_ended: bool,
    all: Vec<Snapshot>,
    latest: Option<Snapshot>,
    /// The pins of all places.
    pins: Pins,
}

impl<'a> Retention<'a> {
    /// Reads the catalogue and the documents.
    pub fn read(replica: &'a Replica, id: Id<Space>) -> Self {
        let (last, space) = (lineage::last_id(replica, id), last_document(replica, id));
        let (all, latest) = (catalogue::of_space(replica, last), catalogue::latest(replica, last));
        let work = space.as_ref().map(|space| newer_work::pending(replica, space));
        let pins = Pins::from([
            (Reason::Latest, references(&latest)),
            (Reason::NewerWork, references(work.iter().flatten())),
            (Reason::LooseVolume, loose::kept(replica, &all)),
        ]);
        let template = space.as_ref().map(|space| space.template);
        let template = template.and_then(|id| replica.get(id).or_else(|| replica.deleted(id)));
        let has_ended = replica.tombstone(last).is_some() && !is_recently_deleted(replica, last);
        Self { replica, id, last, documents: space.zip(template), has_ended, all, latest, pins }
    }

    /// Judges the snapshots that a writer's record has in one place. A keeper that `lacks_room` gives up the history.
    pub fn judge(
        &self,
        writer: ServerId,
        record: &SpaceBackups,
        place: Place,
        lacks_room: bool,
    ) -> Verdict {
        let (replica, own) = (self.replica, place.filter(&record.snapshots));
        let removal = removal_of(replica, writer);
        let has_passed = |since, age| replica.has_passed(since, age);
        let stored = (place == Place::Store).then(|| self.stored(writer, &own));
        let counted = stored.as_ref().unwrap_or(&self.all);
        let decide = |restored: &[Doc<Space>]| {
            let mut pins = self.pins.clone();
            pin_sources(&mut pins, Reason::Awaited, restored, |one| one.pending_fill().is_some());
            let chosen =
                self.documents.iter().flat_map(|(space, _)| space.volume_restores.values());
            pins.entry(Reason::Awaited).or_default().extend(chosen.cloned());
            let policy = match place {
                Place::Store => self.in_store(&own, restored, &mut pins),
                Place::Keeper(_) if removal.is_some() => {
                    Some(self.inherited(&own, restored, &mut pins))
                }
                Place::Keeper(id) => self.on_keeper(id, writer, record, lacks_room, &mut pins),
            };
            // In the store, no server may remove the snapshots of another one.
            if removal.is_some_and(|time| place == Place::Store || !has_passed(time, WEEK)) {
                pins.insert(Reason::RemovedServer, references(&own));
            } else if policy.is_none() {
                pins.insert(Reason::Undecided, references(&own));
            }
            let lists = Lists { own: &own, counted, all: &self.all };
            let policy = policy.unwrap_or_default();
            let reasons = verdict::reasons(lists, &policy, &pins, has_passed);
            verdict::mark(own.clone(), reasons, &policy, replica.now(), has_passed)
        };
        let known = references(self.all.iter().chain(&own));
        let mut restored = Vec::from_iter(known.iter().flat_map(|one| restored_from(replica, one)));
        let verdict = decide(&restored);
        if !verdict.reasons.values().any(Vec::is_empty) {
            return verdict;
        }
        // Deleted spaces have no index, so they are read only for a snapshot without another reason.
        restored.extend(replica.all_deleted::<Space>());
        decide(&restored)
    }

    /// Returns the snapshots that the store's rules count: the writer's own, which those under later ids of the space
    /// displace. A keeper's rules count the whole catalogue.
    fn stored(&self, writer: ServerId, own: &[Snapshot]) -> Vec<Snapshot> {
        let later = lineage::ids(self.replica, self.last).take_while(|id| *id != self.id);
        let record = |id| self.replica.record::<SpaceBackups>(SpaceBackups::subject(id), writer);
        let later = later.filter_map(record).map(|record| Place::Store.filter(&record.snapshots));
        later.chain([own.to_vec()]).flat_map(|all| all.into_iter().rev()).collect()
    }

    /// Adds the store's pins. Returns `None` if the documents for a decision are missing.
    fn in_store(
        &self,
        own: &[Snapshot],
        restored: &[Doc<Space>],
        pins: &mut Pins,
    ) -> Option<Policy> {
        pin_sources(pins, Reason::Source, restored, |_| true);
        pins.insert(Reason::Drilled, Drills::tested_snapshot(self.replica).into_iter().collect());
        if [self.id, self.last].into_iter().any(|id| is_recently_deleted(self.replica, id)) {
            pins.insert(Reason::DeletedSpace, references(own));
        } else if self.has_ended {
            pins.insert(Reason::DeletedSpace, pins::after_deletion(own, pins));
        }
        match &self.documents {
            _ if keepers::mode(self.replica) != Mode::Store => None,
            _ if self.has_ended => Some(Policy { grace: Some(DAY), ..Policy::ended() }),
            documents => Some(Policy::store(&documents.as_ref()?.1.backup_keep)),
        }
    }

    /// Like [`Self::in_store`], for a member's snapshots on a keeper.
    fn on_keeper(
        &self,
        keeper: ServerId,
        writer: ServerId,
        record: &SpaceBackups,
        lacks_room: bool,
        pins: &mut Pins,
    ) -> Option<Policy> {
        let (replica, mode) = (self.replica, keepers::mode(self.replica));
        if mode == Mode::Off || self.has_ended {
            return Some(if mode == Mode::Off { Policy::forbidden() } else { Policy::ended() });
        }
        let (space, template) = self.documents.as_ref()?;
        lineage::ids(replica, self.last).find(|id| *id == self.id)?;
        let latest = self.latest.as_ref().map(|one| &one.reference);
        let written = &record.snapshots;
        pins.extend(pins::around_recovery(&self.all, written, source(&space.fill), latest));
        // The comparison with a baseline is part of the last backup of the files.
        let aside = replica.record::<AsideRecord>(AsideRecord::subject(self.id), writer);
        let mut closed = aside.unwrap_or_default().sets.into_iter().filter_map(|set| set.saving);
        let is_done = record.queued.is_empty() && closed.all(|saving| !saving.done.is_empty());
        let last = written.last().map(|one| one.reason).filter(|_| is_done);
        if !matches!(last, Some(BackupReason::Archived | BackupReason::Deleted)) {
            let sources = Vec::from_iter(space.recoveries.values().filter_map(source));
            let baselines = self.all.iter().filter(|one| sources.contains(&&one.reference));
            pins.insert(Reason::Baseline, references(baselines));
        }
        let server = replica.get(Id::<Server>::from_uuid(keeper.0));
        let is_outside = server.is_some_and(|server| !template.allows_zone(&server.zone));
        // Outside the template's zones, the newest snapshot stays only while the home writes its successor.
        let has_successor = space.placement.server == writer
            && replica.tombstone(self.last).is_none()
            && (mode == Mode::Store || record.keeper.is_some())
            && latest.map(Place::of) == Some(Place::Keeper(keeper));
        let is_off = template.backup_disabled || template.keepers_disabled;
        Some(if is_off || (is_outside && !has_successor) {
            Policy::forbidden()
        } else if is_outside || lacks_room {
            Policy::without_history()
        } else {
            Policy::keeper()
        })
    }

    /// Like [`Self::in_store`], for a keeper's snapshots of a removed server.
    fn inherited(&self, own: &[Snapshot], restored: &[Doc<Space>], pins: &mut Pins) -> Policy {
        let (replica, is_off) = (self.replica, keepers::mode(self.replica) == Mode::Off);
        // With keepers off, a space needs its copies only until a member has its files.
        let wants_copies = |space: &Space| {
            let home = space.placement.server;
            !is_off || space.pending_fill().is_some() || removal_of(replica, home).is_some()
        };
        pin_sources(pins, Reason::Source, restored, |space| {
            let replaces = |one: &Snapshot| one.is_intact() && one.files_of >= space.fill.placement;
            wants_copies(space) && !catalogue::of_id(replica, space.id()).iter().any(replaces)
        });
        if self.has_ended || replica.get(self.last).is_some_and(|space| !wants_copies(&space)) {
            return if is_off { Policy::forbidden() } else { Policy::ended() };
        }
        pins.extend(pins::irreplaceable(&self.all, own, self.latest.as_ref()));
        Policy::inherited()
    }
}

fn source(fill: &Fill) -> Option<&SnapshotRef> {
    match &fill.source {
        Source::Snapshot(snapshot) => Some(snapshot),
        Source::Copy => None,
    }
}

/// Returns the live spaces that have got their files from a snapshot, or will get them.
fn restored_from(replica: &Replica, snapshot: &SnapshotRef) -> Vec<Doc<Space>> {
    let index = replica.shared_index(|space: &Doc<Space>| source(&space.fill).cloned());
    index.key(snapshot.clone()).take(usize::MAX).docs
}

/// Pins the snapshots that some of the `spaces` restore.
fn pin_sources(
    pins: &mut Pins,
    reason: Reason,
    spaces: &[Doc<Space>],
    counts: impl Fn(&Doc<Space>) -> bool,
) {
    let sources = spaces.iter().filter_map(|space| source(&space.fill).filter(|_| counts(space)));
    pins.insert(reason, sources.cloned().collect());
}

/// Returns whether a space was deleted less than 30 days ago, or can still be undeleted.
fn is_recently_deleted(replica: &Replica, space: Id<Space>) -> bool {
    replica.tombstone(space).is_some_and(|tombstone| {
        !replica.has_passed(tombstone.deleted_at, MONTH) || replica.deleted(space).is_some()
    })
}
