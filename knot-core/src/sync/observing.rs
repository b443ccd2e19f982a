//! The messages between a member and an observer.
//!
//! The observer sends a [`Hello`], and then what it holds, in sorted [`Page`]s. The member answers
//! each page with the items that differ, and afterwards sends each item that changes. So the member
//! remembers nothing about an observer, except the items of which the observer has a later version.
//!
//! If the observer asks for live entries, the member sends all of them before the first page.
//!
//! Observers close the connection at a variant that they do not know, but skip unknown fields. So a member sends a new
//! variant only if the [`Hello`] asks for it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{
    KeyFingerprint,
    id::{ChangeHash, DocId, Kind, ServerId},
    record::{Record, Tombstone},
    schema::{ChangedKeys, Conflict, Fields, MergeRule, Scalar, View},
    wire,
};

/// Maximum length of a frame from an observer, in bytes.
pub(crate) const MAX_OBSERVER_FRAME: usize = 256 << 10;
/// Maximum length of a frame from a member, in bytes. It limits the size of a view.
pub(crate) const MAX_MEMBER_FRAME: usize = 64 << 20;

/// The names of a kind's merge rules, by field. Registers are left out.
pub(crate) type Rules = BTreeMap<String, String>;

/// Returns the name of a merge rule in [`Rules`].
pub(crate) fn rule_name(rule: MergeRule) -> &'static str {
    match rule {
        MergeRule::Register => "Register",
        MergeRule::RemovalWins => "RemovalWins",
        MergeRule::LargestWins => "LargestWins",
        MergeRule::Text => "Text",
    }
}

/// The observer's first frame.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    /// The kinds that the observer asks for.
    pub(crate) kinds: BTreeMap<Kind, Rules>,
    /// The kinds of live entries that it asks for.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) live: BTreeSet<Kind>,
    /// The declaration of each of its fields, in the form of the keys in the document `knot-types`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) fields: Vec<String>,
    /// Whether it accepts [`Update::Patch`]. Members refuse an observer that does not.
    #[serde(default)]
    pub(crate) patches: bool,
    /// Whether it checks a patch by its `hash`. Observers of 0.4.0 need the `sum`.
    #[serde(default)]
    pub(crate) hashes: bool,
}

/// The name of an item. All documents sort before all records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Key {
    /// A document, live or deleted.
    Document(DocId),
    /// A server's record about a subject.
    Record(DocId, ServerId),
}

impl Key {
    pub(crate) fn kind(self) -> Kind {
        let (Self::Document(doc) | Self::Record(doc, _)) = self;
        doc.kind
    }
}

/// The version of an item that an observer holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Version {
    /// A live document with these heads.
    Heads(Vec<ChangeHash>),
    /// The same, but its view may have been merged by other rules, so the observer needs it again.
    Outdated(Vec<ChangeHash>),
    /// A deleted document.
    Deleted,
    /// A record with this run and number.
    Record(u64, u64),
}

impl Version {
    /// Returns a measure of the size: 1, and 1 more for each head.
    pub(crate) fn weight(&self) -> usize {
        match self {
            Self::Heads(heads) | Self::Outdated(heads) => 1 + heads.len(),
            Self::Deleted | Self::Record(..) => 1,
        }
    }
}

/// All items that an observer holds in a range of keys. The range begins after the previous page,
/// and ends with the last key of this one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Page {
    /// The items, in ascending order.
    pub(crate) held: Vec<(Key, Version)>,
    /// Whether the range includes all larger keys.
    pub(crate) is_last: bool,
}

impl Page {
    /// Returns the last key of the range; `None` if the range has no end.
    pub(crate) fn end(&self) -> Option<Key> {
        self.held.last().map(|(key, _)| *key).filter(|_| !self.is_last)
    }

    /// Returns whether the page may follow one that ended with `after`. It must name only the
    /// granted kinds: the reply would reveal whether the member holds a document of another kind.
    pub(crate) fn is_valid(&self, after: Option<Key>, kinds: &BTreeSet<Kind>) -> bool {
        let keys = after.into_iter().chain(self.held.iter().map(|(key, _)| *key));
        let fits = |(key, version): &(Key, Version)| {
            kinds.contains(&key.kind())
                && matches!(key, Key::Record(..)) == matches!(version, Version::Record(..))
        };
        (self.is_last || !self.held.is_empty())
            && keys.is_sorted_by(|a, b| a < b)
            && self.held.iter().all(fits)
    }
}

/// The current state of a document or record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Item {
    Document { doc: DocId, heads: Vec<ChangeHash>, view: Arc<View> },
    Deleted(Tombstone),
    Record(Record),
}

impl Item {
    pub(crate) fn key(&self) -> Key {
        match self {
            Self::Document { doc, .. } | Self::Deleted(Tombstone { doc, .. }) => {
                Key::Document(*doc)
            }
            Self::Record(record) => Key::Record(record.subject, record.server),
        }
    }
}

/// The new value of each key that differs between two maps; `None` if the key was removed.
type Differences<T> = BTreeMap<String, Option<T>>;

/// The keys of a document that one commit has changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Patch {
    pub(crate) doc: DocId,
    /// The heads before the commit. An observer with other heads was sent a later state, and skips the patch.
    pub(crate) base: Vec<ChangeHash>,
    pub(crate) heads: Vec<ChangeHash>,
    fields: Differences<Scalar>,
    conflicts: Differences<Conflict>,
    unapplied: usize,
    /// The hash in the [`Summary`] of the resulting fields. Members of 0.4.0 send none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    hash: Option<u64>,
    /// The [`checksum`] of all resulting fields, or 0 while no observer of 0.4.0 is connected.
    sum: u64,
}

/// The patches that lead from the stored state of each document to the new one.
pub(crate) type Patches = BTreeMap<Key, Vec<Patch>>;

impl Patch {
    /// Returns the patch from one state to another, each given as heads and view. `keys` are those in which the views
    /// may differ, if they are known. Changes the `summary` of the first state into that of the second.
    pub(crate) fn between(
        doc: DocId,
        (base, before): (&[ChangeHash], &View),
        (heads, after): (&[ChangeHash], &View),
        keys: Option<&ChangedKeys>,
        summary: &mut Summary,
    ) -> Self {
        let fields = differences(&before.fields, &after.fields, keys);
        for (key, value) in &fields {
            summary.replace(key, before.fields.get(key), value.as_ref());
        }
        Self {
            doc,
            base: base.to_vec(),
            heads: heads.to_vec(),
            fields,
            conflicts: differences(&before.conflicts, &after.conflicts, keys),
            unapplied: after.unapplied,
            hash: Some(summary.hash),
            sum: 0,
        }
    }

    /// Lets observers of 0.4.0 check the patch too. That reads all resulting fields.
    pub(crate) fn add_sum(&mut self, fields: &Fields) {
        self.sum = checksum(fields).0;
    }

    /// Returns whether the patch has led its member to these fields. Members with different declarations can merge
    /// the same changes differently, so equal heads do not prove that.
    pub(crate) fn leads_to(&self, fields: &Fields) -> bool {
        match self.hash {
            Some(hash) => hash == Summary::of(fields).hash,
            None => self.sum == checksum(fields).0,
        }
    }

    /// Returns the keys whose values or conflicts the patch changes.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        self.fields.keys().chain(self.conflicts.keys()).map(String::as_str)
    }

    /// Changes the view at `base` into that at `heads`.
    pub(crate) fn apply(&self, view: &mut View) {
        apply(&self.fields, &mut view.fields);
        apply(&self.conflicts, &mut view.conflicts);
        view.unapplied = self.unapplied;
    }
}

/// The hash and the size of a document's fields. Each key counts separately, so an edit can update both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Summary {
    /// The XOR of the [`checksum`] of each pair of key and value.
    hash: u64,
    /// The total size of the encoded pairs, in bytes.
    pub(crate) len: usize,
}

impl Summary {
    pub(crate) fn of(fields: &Fields) -> Self {
        let mut summary = Self::default();
        fields.iter().for_each(|(key, value)| summary.replace(key, None, Some(value)));
        summary
    }

    fn replace(&mut self, key: &str, old: Option<&Scalar>, new: Option<&Scalar>) {
        let [(old_hash, old_len), (new_hash, new_len)] =
            [old, new].map(|value| value.map_or((0, 0), |value| checksum(&(key, value))));
        self.hash ^= old_hash ^ new_hash;
        self.len = (self.len + new_len).saturating_sub(old_len);
    }
}

/// Returns the keys that differ between two maps, each with its later value. Given `keys`, it compares only these.
pub(crate) fn differences<T: Clone + PartialEq>(
    before: &BTreeMap<String, T>,
    after: &BTreeMap<String, T>,
    keys: Option<&ChangedKeys>,
) -> Differences<T> {
    if let Some(keys) = keys {
        let keys = keys.iter().map(|key| &**key).filter(|key| before.get(*key) != after.get(*key));
        return keys.map(|key| (key.to_owned(), after.get(key).cloned())).collect();
    }
    let (mut before, mut found) = (before.iter().peekable(), Differences::new());
    for (key, value) in after {
        while let Some((removed, _)) = before.next_if(|(old, _)| *old < key) {
            found.insert(removed.clone(), None);
        }
        if before.next_if(|(old, _)| *old == key).is_none_or(|(_, old)| old != value) {
            found.insert(key.clone(), Some(value.clone()));
        }
    }
    found.extend(before.map(|(removed, _)| (removed.clone(), None)));
    found
}

fn apply<T: Clone>(differences: &Differences<T>, map: &mut BTreeMap<String, T>) {
    for (key, value) in differences {
        match value {
            Some(value) => map.insert(key.clone(), value.clone()),
            None => map.remove(key),
        };
    }
}

/// Encodes a value. Returns the first eight bytes of the encoding's SHA-256, and the encoding's length.
fn checksum(value: &impl Serialize) -> (u64, usize) {
    let bytes = wire::encode(value).unwrap_or_default();
    let hash: [u8; 32] = Sha256::digest(&bytes).into();
    (u64::from_be_bytes(hash.first_chunk().copied().unwrap_or_default()), bytes.len())
}

/// Why a member may miss changes of other members. The variants are those of its status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CutOff {
    UnknownMembers,
    OtherCluster,
    Duplicate,
    /// Also stands for the reasons that later releases add.
    #[serde(other)]
    Unreachable,
}

/// The members that an observer may connect to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Members {
    /// The address of each member, as `HOST:PORT`.
    pub(crate) addresses: BTreeMap<ServerId, String>,
    /// The accepted keys, each with its member.
    pub(crate) keys: BTreeMap<KeyFingerprint, ServerId>,
    /// The servers that were removed.
    pub(crate) removed: BTreeSet<ServerId>,
    /// The keys that members have retired.
    pub(crate) retired: BTreeSet<KeyFingerprint>,
}

impl Members {
    /// Adds what a member reports. A member that is behind can neither hide a new member, nor bring
    /// back a removed member or a retired key.
    pub(crate) fn merge(&mut self, reported: Self) {
        let Self { addresses, keys, removed, retired } = self;
        addresses.extend(reported.addresses);
        keys.extend(reported.keys);
        removed.extend(reported.removed);
        retired.extend(reported.retired);
        addresses.retain(|server, _| !removed.contains(server));
        keys.retain(|key, server| !removed.contains(server) && !retired.contains(key));
    }
}

/// A frame from a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Update {
    /// The first frame. It is repeated after each change of a member, or of `cut_off`.
    Members {
        members: Members,
        /// `None` if the sender is in touch with its cluster.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cut_off: Option<CutOff>,
    },
    /// An item of which the observer may lack this version.
    Item { item: Item },
    /// A change of a document, after the comparison.
    Patch { patch: Patch },
    /// All live entries with one key, by their owners.
    Live { subject: DocId, owners: BTreeMap<ServerId, Bytes> },
    /// The end of the first list of live entries. Those that it lacks have ended.
    LiveListed {},
    /// The request for the next page.
    NextPage {},
    /// The end of the reply to the last page. It is repeated whenever `awaited` changes.
    Compared {
        /// The number of items of which the observer has a version that the member lacks. The member
        /// withholds these items until it has caught up.
        awaited: u64,
    },
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn pages_must_ascend_and_name_only_granted_kinds() {
        let key =
            |kind, n| Key::Document(DocId { kind: Kind::new(kind), uuid: Uuid::from_u128(n) });
        let is_valid = |keys: &[Key], version: Version, is_last| {
            let held = keys.iter().map(|key| (*key, version.clone())).collect();
            Page { held, is_last }.is_valid(Some(key("flag", 1)), &[Kind::new("flag")].into())
        };
        assert!(is_valid(&[key("flag", 2), key("flag", 3)], Version::Deleted, false));
        assert!(is_valid(&[], Version::Deleted, true));
        assert!(!is_valid(&[], Version::Deleted, false));
        assert!(!is_valid(&[key("flag", 1)], Version::Deleted, true));
        assert!(!is_valid(&[key("flag", 3), key("flag", 2)], Version::Deleted, true));
        assert!(!is_valid(&[key("user", 2)], Version::Deleted, true));
        assert!(!is_valid(&[key("flag", 2)], Version::Record(1, 1), true));
    }

    #[test]
    fn a_patch_of_either_release_leads_only_to_the_fields_of_its_member() {
        let view = |pairs: &[(&str, i64)]| View {
            fields: pairs.iter().map(|(key, n)| ((*key).to_owned(), Scalar::Int(*n))).collect(),
            ..View::default()
        };
        let doc = DocId { kind: Kind::new("flag"), uuid: Uuid::nil() };
        let before = view(&[("a", 1), ("b", 2), ("c", 3)]);
        let after = view(&[("b", 2), ("c", 300), ("d", 5)]);
        let swapped = view(&[("b", 5), ("c", 300), ("d", 2)]);
        let mut summary = Summary::of(&before.fields);
        let new = Patch::between(doc, (&[], &before), (&[], &after), None, &mut summary);
        assert_eq!(summary, Summary::of(&after.fields));
        let mut old = Patch { hash: None, ..new.clone() };
        old.add_sum(&after.fields);
        for patch in [new, old] {
            let patch: Patch = wire::decode(&wire::encode(&patch).unwrap()).unwrap();
            assert!(patch.leads_to(&after.fields));
            assert!(!patch.leads_to(&before.fields) && !patch.leads_to(&swapped.fields));
        }
    }

    #[test]
    fn an_unknown_reason_counts_as_unreachable() {
        let read = |name: &str| wire::decode::<CutOff>(&wire::encode(&name).unwrap()).unwrap();
        assert_eq!([read("Duplicate"), read("Later")], [CutOff::Duplicate, CutOff::Unreachable]);
    }

    #[test]
    fn a_member_that_is_behind_brings_back_no_removed_member_or_retired_key() {
        let server = |n: u8| ServerId(Uuid::from_u128(n.into()));
        let key = |n: u8| n.to_string().repeat(64).parse::<KeyFingerprint>().unwrap();
        let members = |keys: &[(u8, u8)]| Members {
            addresses: keys.iter().map(|(_, n)| (server(*n), format!("host-{n}:1"))).collect(),
            keys: keys.iter().map(|(k, n)| (key(*k), server(*n))).collect(),
            ..Members::default()
        };
        let (removed, retired) = ([server(2)].into(), [key(1)].into());
        let current = Members { removed, retired, ..members(&[(4, 1), (3, 3)]) };
        let mut known = current.clone();
        known.merge(members(&[(1, 1), (2, 2)]));
        assert_eq!(known, current);
    }
}
