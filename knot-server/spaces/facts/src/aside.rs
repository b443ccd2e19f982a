//! Lists the files that a space no longer uses: archived volumes and home directories, and unused volumes.
//!
//! The records of volumes say which disks exist, and an [`AsideRecord`] says which belong together. So a disk without an
//! entry there, as from an earlier release, is listed too. Previous changes are not listed: users browse them.

pub mod archives;

use std::{cmp::Reverse, collections::BTreeSet};

use knot_backups::volumes::lineage;
use knot_core::{
    id::{Id, ServerId},
    model::{Placement, Server, SnapshotRef, Space, SystemVolume, Tree, Volume},
    replica::{Doc, Replica},
};
use knot_engine::HomeDirectory;
use knot_records::{AsideReason, AsideRecord, AsideSet, VolumeStatus};

use crate::{indexes::volumes_of, migrations::queues, stored::Stored, volumes::engine_id};

/// The repository in a [reference](Disk::reference) to a disk. No real one has this name.
const REPOSITORY: &str = "aside";

/// The disks of one set that still exist.
#[derive(Clone)]
pub struct Aside {
    /// The server that has them.
    pub server: ServerId,
    /// What is known about them.
    pub set: AsideSet,
    /// The disks, sorted by their trees.
    pub disks: Vec<Disk>,
}

/// A volume or a home directory that was set aside.
#[derive(Clone)]
pub struct Disk {
    /// The name on the engine.
    pub name: String,
    /// The volume that has had these files; `None` for a home directory.
    pub volume: Option<Doc<Volume>>,
    /// Whether it is an unused volume, which stays with its space. An archive stays on its server.
    pub is_unused: bool,
    /// The size in bytes, once its server has measured that.
    pub size: Option<u64>,
}

impl Disk {
    /// Returns the tree that it has been in its space.
    pub fn tree(&self) -> Tree {
        self.volume.as_ref().map_or(Tree::Home, |one| one.tree(one.id()))
    }

    /// Returns its element of [`AsideSet::disks`].
    pub fn key(&self) -> String {
        if self.is_unused { self.tree().to_string() } else { self.name.clone() }
    }

    /// Returns its volume, if that is declared and is not a system.
    pub fn plain(&self) -> Option<&Doc<Volume>> {
        self.volume.as_ref().filter(|one| is_plain(one))
    }

    /// Returns the volumes that can get its files, by name. A system can only return to its own place.
    pub fn targets(&self, replica: &Replica) -> Vec<Doc<Volume>> {
        let Some(own) = &self.volume else { return Vec::new() };
        let mut all = volumes_of(replica, own.space);
        all.retain(|one| {
            let fits = one.id() == own.id() || (is_plain(own) && is_plain(one));
            fits && one.is_declared(one.id()) && !one.dropped && one.platform == own.platform
        });
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all
    }

    /// Returns the volume that gets its files unless users name another one.
    pub fn target(&self, replica: &Replica) -> Option<Doc<Volume>> {
        let own = self.volume.as_ref()?;
        let name = if self.is_unused { &own.successor } else { &own.name };
        self.targets(replica).into_iter().find(|one| one.name == *name)
    }

    /// Returns the value of [`volume_restores`](struct@Space) that asks for this disk. Each gift changes it, so the home
    /// carries out no request that has missed one.
    pub fn reference(&self, space: &Space) -> SnapshotRef {
        let id = format!("{}@{}", self.key(), space.ownership.term);
        SnapshotRef { repository: REPOSITORY.to_owned(), id }
    }

    /// Returns whether it is one of the archives that a copy of a space has left.
    fn is_named_after(&self, space: Id<Space>, copy: Placement) -> bool {
        let name = match &self.volume {
            Some(volume) => Volume::engine_id_of(volume.id(), copy).to_string(),
            None => HomeDirectory::archive_name(space.uuid(), copy.term),
        };
        self.name == name
    }
}

/// Returns whether a reference names a disk instead of a backup.
pub fn is_disk(reference: &SnapshotRef) -> bool {
    reference.repository == REPOSITORY
}

/// Returns the id of a set, the same for the same text.
pub fn id_from(text: &str) -> String {
    Id::<Volume>::from_natural_key(&[text.as_bytes()]).uuid().simple().to_string()
}

/// Returns the id of the set that [another copy](Space::other_copies) of a space has left, or is about to leave.
pub fn id_of_copy(space: Id<Space>, server: ServerId, copy: Placement) -> String {
    id_from(&format!("{space} {server} {copy}"))
}

/// Returns the element of [`settled_copies`](struct@Space) that asks a server to remove an archived home directory.
pub fn removal_of_home(server: ServerId, name: &str) -> String {
    format!("home:{server}:{name}")
}

/// Returns the sets of a space on all members, newest first. It leaves out what users have removed.
pub fn of(replica: &Replica, space: &Doc<Space>) -> Vec<Aside> {
    let mut sets = Vec::<Aside>::new();
    for Entry { server, mut set, disk, .. } in entries(replica, space) {
        let mut copies = space.other_copies().filter(|(on, _)| *on == server);
        if let Some((_, copy)) = copies.find(|(_, copy)| disk.is_named_after(space.id(), *copy)) {
            set.id = id_of_copy(space.id(), server, copy);
            if set.reason == AsideReason::Unknown {
                set.reason = AsideReason::CreatedTwice;
            }
        }
        match sets.iter_mut().find(|one| one.set.id == set.id) {
            Some(known) => known.disks.push(disk),
            None => sets.push(Aside { server, set, disks: vec![disk] }),
        }
    }
    sets.sort_by_key(|one| Reverse(one.set.time));
    sets
}

/// A disk with its set.
struct Entry {
    server: ServerId,
    /// The id that the space had when the disk was set aside.
    origin: Id<Space>,
    set: AsideSet,
    disk: Disk,
}

/// Returns all disks that a space does not use, sorted by their trees. A set stays under the id of its time, so an
/// undelete hands none over.
fn entries(replica: &Replica, space: &Doc<Space>) -> Vec<Entry> {
    let mut records = Vec::new();
    for (age, id) in lineage::ids(replica, space.id()).enumerate() {
        let all = replica.all_records::<AsideRecord>(AsideRecord::subject(id)).into_iter();
        records.extend(all.map(|(server, record)| Recorded { age, id, server, record }));
    }
    let disks = disks(replica, space, &records);
    let entry = |(server, disk): &(ServerId, Disk)| {
        let (origin, set) = match recorded_set(&records, *server, disk) {
            Some((origin, set)) => (origin, set.clone()),
            None => unknown_set(replica, space.id(), &records, &disks, *server, disk),
        };
        Entry { server: *server, origin, set, disk: disk.clone() }
    };
    disks.iter().map(entry).collect()
}

/// The record of a server under one of the ids of a space.
struct Recorded {
    /// The number of undeletes since that id.
    age: usize,
    id: Id<Space>,
    server: ServerId,
    record: AsideRecord,
}

fn is_plain(volume: &Doc<Volume>) -> bool {
    volume.is_declared(volume.id()) && SystemVolume::parse(&volume.name).is_none()
}

/// Returns all disks that a space does not use, each with its server, sorted by their trees.
fn disks(replica: &Replica, space: &Doc<Space>, records: &[Recorded]) -> Vec<(ServerId, Disk)> {
    let (volumes, stored) = (volumes_of(replica, space.id()), Stored::all(replica, space.id()));
    let current = |volume: &Doc<Volume>| engine_id(volume.id(), volume, Some(space)).to_string();
    let taken = BTreeSet::from_iter(volumes.iter().map(current));
    let mut all = Vec::new();
    let mut add = |server: ServerId, name: String, volume: Option<Doc<Volume>>, is_unused: bool| {
        let sizes = stored.iter().find(|(by, _)| *by == server);
        let size = sizes.and_then(|(_, stored)| stored.aside.get(&name)).copied();
        let is_removed = match &volume {
            Some(volume) => volume.discard.contains(&name),
            None => space.settled_copies.contains(&removal_of_home(server, &name)),
        };
        if !is_removed && replica.get(Id::<Server>::from_uuid(server.0)).is_some() {
            all.push((server, Disk { name, volume, is_unused, size }));
        }
    };
    for volume in &volumes {
        let is_dropped = volume.dropped && volume.path.is_empty() && is_plain(volume);
        for (server, status) in replica.all_records::<VolumeStatus>(volume.id()) {
            // The record may still name an archive that is in use again.
            for name in status.archived.difference(&taken) {
                add(server, name.clone(), Some(volume.clone()), false);
            }
            let is_unused = is_dropped && server == space.placement.server && !status.lost;
            if is_unused && status.engine_id == Some(current(volume)) {
                add(server, current(volume), Some(volume.clone()), true);
            }
        }
    }
    for one in records {
        for name in &one.record.homes {
            add(one.server, name.clone(), None, false);
        }
    }
    all.sort_by_key(|(_, disk)| disk.tree());
    all
}

/// Returns the last set that has got a disk, with the id of its record. An unused volume may have moved since.
fn recorded_set<'a>(
    records: &'a [Recorded],
    server: ServerId,
    disk: &Disk,
) -> Option<(Id<Space>, &'a AsideSet)> {
    let key = disk.key();
    let own = records.iter().filter(|one| disk.is_unused || one.server == server);
    let sets = own.filter_map(|one| Some((one, one.record.set_of(&key)?)));
    sets.min_by_key(|(one, set)| (one.age, Reverse(set.last_used))).map(|(one, set)| (one.id, set))
}

/// Like [`recorded_set`], for a disk of an earlier release. Archives belong together if they have shared a place in a
/// [queue](queues), or else the term that release 0.4.0 has recorded, unless they compete for a tree. Each other disk is a
/// set of its own.
fn unknown_set(
    replica: &Replica,
    space: Id<Space>,
    records: &[Recorded],
    disks: &[(ServerId, Disk)],
    server: ServerId,
    disk: &Disk,
) -> (Id<Space>, AsideSet) {
    if disk.is_unused {
        let id = id_from(&format!("{space} {}", disk.key()));
        return (space, AsideSet { id, ..AsideSet::default() });
    }
    let own = || records.iter().filter(|one| one.server == server);
    let term_of = |disk: &Disk| {
        own().filter(|_| !disk.is_unused).find_map(|one| {
            let (_, term) = one.record.terms.iter().find(|(name, _)| *name == disk.name)?;
            Some((one.age, one.id, *term))
        })
    };
    let used = term_of(disk);
    let has_rival = disks.iter().any(|(on, other)| {
        *on == server
            && other.name != disk.name
            && other.tree() == disk.tree()
            && term_of(other) == used
    });
    let mut set = queues::find(replica, space, server, &disk.name).unwrap_or_default();
    let text = match used {
        _ if !set.disks.is_empty() => Vec::from_iter(set.disks.iter().cloned()).join(" "),
        Some((age, _, term)) if !has_rival => format!("{age} {term}"),
        _ => disk.name.clone(),
    };
    set.id = id_from(&format!("{space} {server} {text}"));
    if set.disks.is_empty() {
        set.last_used.term = used.map_or(0, |(.., term)| term);
    }
    let left = own().find(|one| one.record.left.contains(&disk.name)).map(|one| one.id);
    (left.or(used.map(|(_, id, _)| id)).unwrap_or(space), set)
}
