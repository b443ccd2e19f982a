//! The names of repositories on keepers and of their objects, and the rights that follow from them.

use std::{collections::BTreeSet, fmt};

use knot_core::{
    clock::Timestamp,
    id::{Id, ServerId},
    model::{RestoreNumber, Server, SnapshotRef},
    replica::Replica,
};
use knot_records::Snapshot;
use uuid::fmt::Hyphenated;

/// Maximum length of the name of a password.
const MAX_KEY_LEN: usize = 32;
/// Precedes the first name of a repository that was handed over.
const FROM: &str = "-from-";

/// The name of a repository on a keeper: `WRITER-RESTORE-KEEPER-KEY`. One that was [handed over](Self::handed_to) has
/// `-from-` and its first name in place of `-KEY`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Name {
    pub(crate) writer: ServerId,
    restore: u64,
    pub(crate) keeper: ServerId,
    key: String,
    /// The name under which a repository that was handed over was created.
    first: Option<String>,
}

/// The changes that a server may make to a repository. Every member may read it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Right {
    Read,
    /// Deleting snapshots. A restored server still applies retention to its earlier ones.
    Forget,
    Write,
}

impl Name {
    /// Accepts only the spelling that [`repository_name`] returns.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let Some((place, first)) = text.split_once(FROM) else { return Self::parse_plain(text) };
        let key = Self::parse_plain(first)?.key;
        Some(Self {
            first: Some(first.to_owned()),
            ..Self::parse_plain(&format!("{place}-{key}"))?
        })
    }

    fn parse_plain(text: &str) -> Option<Self> {
        let (rest, key) = text.rsplit_once('-')?;
        let (writer, rest) = rest.split_at_checked(Hyphenated::LENGTH)?;
        let (restore, keeper) = rest.strip_prefix('-')?.split_once('-')?;
        let name = Self {
            writer: writer.parse().ok()?,
            restore: u64::from_str_radix(restore, 16).ok()?,
            keeper: keeper.parse().ok()?,
            key: key.to_owned(),
            first: None,
        };
        let is_key = (1..=MAX_KEY_LEN).contains(&key.len())
            && key.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let canonical = name.to_string();
        (is_key && canonical == text).then_some(name)
    }

    /// Returns the name of the repository's copy on another keeper. Its writer is the present keeper, so the `heir`
    /// inherits it when that server is removed.
    pub(crate) fn handed_to(&self, heir: ServerId) -> Self {
        let (key, first) = (self.key.clone(), Some(self.first_name()));
        Self { writer: self.keeper, restore: 0, keeper: heir, key, first }
    }

    /// Returns the name under which the repository was created. Its master key derives from that.
    pub(crate) fn first_name(&self) -> String {
        self.first.clone().unwrap_or_else(|| self.to_string())
    }

    /// Returns whether the keeper has taken the repository over, because its writer was removed or restored.
    pub(crate) fn is_inherited(&self, replica: &Replica) -> bool {
        let is_later = |newest| self.first.is_none() && number(newest) > self.restore;
        removal_of(replica, self.writer).is_some()
            || self.newest_restore(replica).is_some_and(is_later)
    }

    pub(super) fn right_of(
        &self,
        replica: &Replica,
        sender: ServerId,
        restore: RestoreNumber,
    ) -> Right {
        if sender == self.keeper && self.is_inherited(replica) {
            return Right::Write;
        }
        let is_newest = self.newest_restore(replica).is_some_and(|newest| restore >= newest);
        let is_own = number(restore) == self.restore || self.first.is_some();
        match (sender == self.writer && is_newest, is_own) {
            (true, true) => Right::Write,
            (true, false) => Right::Forget,
            (false, _) => Right::Read,
        }
    }

    fn newest_restore(&self, replica: &Replica) -> Option<RestoreNumber> {
        replica.get(Id::<Server>::from_uuid(self.writer.0)).map(|server| server.restore)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:x}-{}", self.writer, self.restore, self.keeper)?;
        match &self.first {
            Some(first) => write!(f, "{FROM}{first}"),
            None => write!(f, "-{}", self.key),
        }
    }
}

fn number(restore: RestoreNumber) -> u64 {
    u64::from_str_radix(&restore.to_string(), 16).unwrap_or_default()
}

/// Returns the name of a server's repository on a keeper. `key` is the name of its password.
pub fn repository_name(
    writer: ServerId,
    restore: RestoreNumber,
    keeper: ServerId,
    key: &str,
) -> String {
    Name { writer, restore: number(restore), keeper, key: key.to_owned(), first: None }.to_string()
}

/// Returns the server that keeps a snapshot; `None` for a snapshot in the backup store.
pub fn keeper_of(snapshot: &SnapshotRef) -> Option<ServerId> {
    Name::parse(&snapshot.repository).map(|name| name.keeper)
}

/// Where a snapshot lies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    /// In the backup store.
    Store,
    /// On this keeper.
    Keeper(ServerId),
}

impl Place {
    /// Reads the place from the name of the snapshot's repository.
    pub fn of(snapshot: &SnapshotRef) -> Self {
        keeper_of(snapshot).map_or(Self::Store, Self::Keeper)
    }

    /// Returns the places of some snapshots.
    pub fn all_in(snapshots: &[Snapshot]) -> BTreeSet<Self> {
        snapshots.iter().map(|one| Self::of(&one.reference)).collect()
    }

    /// Returns the snapshots that lie here.
    pub fn filter(self, snapshots: &[Snapshot]) -> Vec<Snapshot> {
        snapshots.iter().filter(|one| Self::of(&one.reference) == self).cloned().collect()
    }
}

/// Returns when a server was removed from the cluster.
pub(crate) fn removal_of(replica: &Replica, server: ServerId) -> Option<Timestamp> {
    replica.tombstone(Id::<Server>::from_uuid(server.0)).map(|tombstone| tombstone.deleted_at)
}

/// The kinds of objects in restic's layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Config,
    Key,
    Snapshot,
    Index,
    Pack,
}

impl Part {
    pub(super) fn of_directory(directory: &str) -> Option<Self> {
        match directory {
            "keys" => Some(Self::Key),
            "snapshots" => Some(Self::Snapshot),
            "index" => Some(Self::Index),
            "data" => Some(Self::Pack),
            _ => None,
        }
    }

    /// Returns `None` for a path that no object of a repository has.
    pub(super) fn of_object(path: &str) -> Option<Self> {
        let Some((directory, rest)) = path.split_once('/') else {
            return (path == "config").then_some(Self::Config);
        };
        let part = Self::of_directory(directory)?;
        let id = match part {
            Self::Pack => rest.split_once('/').filter(|(start, id)| id.get(..2) == Some(*start))?.1,
            _ => rest,
        };
        let is_hex = id.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        (is_hex && id.len() == 64).then_some(part)
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_repository_on_a_keeper_has_one_spelling() {
        let [writer, keeper] = [0xa, 0xb].map(|n| ServerId(Uuid::from_u128(n)));
        let name = repository_name(writer, RestoreNumber::default().next(7), keeper, "001ab");
        let parsed = Name::parse(&name).unwrap();
        assert_eq!((parsed.writer, parsed.restore, parsed.keeper), (writer, 0x1_0000_0007, keeper));
        for other in [format!("{writer}-0-001ab"), format!("{name}/.."), name.to_uppercase()] {
            assert_eq!(Name::parse(&other), None, "{other}");
        }
    }

    #[test]
    fn a_repository_keeps_its_first_name_through_each_handover() {
        let [a, b, c, d] = [0xa, 0xb, 0xc, 0xd].map(|n| ServerId(Uuid::from_u128(n)));
        let first = repository_name(a, RestoreNumber::default(), b, "key");
        let last = Name::parse(&first).unwrap().handed_to(c).handed_to(d);
        assert_eq!((last.writer, last.keeper, last.first_name()), (c, d, first));
        assert_eq!(Name::parse(&format!("{c}-0-{d}{FROM}{last}")), None);
        assert_eq!(Name::parse(&last.to_string()), Some(last));
    }

    #[test]
    fn only_the_paths_of_restic_are_objects() {
        let part = |path: &str| Part::of_object(&path.replace("ID", &"ab".repeat(32)));
        assert_eq!(part("config"), Some(Part::Config));
        assert_eq!(part("data/ab/ID"), Some(Part::Pack));
        for path in ["", "/config", "data/../ID", "data/ID", "index/ID#1", "index/ab", "locks/ID"] {
            assert_eq!(part(path), None, "{path}");
        }
    }
}
