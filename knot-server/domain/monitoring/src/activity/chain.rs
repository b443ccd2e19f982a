//! The hash chain: each entry's hash covers all earlier entries of the same run of a server. So no
//! entry can be changed unnoticed once another server holds its hash.

use knot_core::{clock::Timestamp, id::ServerId};
use serde::{Deserialize, Serialize};

use super::hash;

/// A position in a chain: the number of an entry, and the hash of everything up to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    pub(super) number: i64,
    pub(super) hash: [u8; 32],
}

impl Head {
    /// Returns the position before the first entry of a server's chain.
    pub(super) fn start(server: ServerId, chain: i64) -> Self {
        Self { number: 0, hash: hash::of(&[server.0.as_bytes(), &chain.to_be_bytes()]) }
    }

    /// Returns the position after one more entry.
    pub(super) fn next(self, time: Timestamp, text: &str) -> Self {
        let hash = hash::of(&[&self.hash, &time.0.to_be_bytes(), text.as_bytes()]);
        Self { number: self.number + 1, hash }
    }
}

/// A fault in the log of a server, found by comparing it with this server's copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The server lacks its own entries from the first to the second number: they were deleted, or
    /// an older backup was restored.
    Missing(i64, i64),
    /// Entries up to this number were changed.
    Changed(i64),
}

/// Compares this server's copy of a chain with that of a peer. `own` tells whether the peer wrote the
/// chain, and therefore must hold all of it.
pub(super) fn compare(ours: Head, theirs: Head, own: bool) -> Option<Fault> {
    if ours.number == theirs.number && ours.hash != theirs.hash {
        return Some(Fault::Changed(ours.number));
    }
    (own && theirs.number < ours.number).then(|| Fault::Missing(theirs.number + 1, ours.number))
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn hashes_stay_those_that_other_versions_compute() {
        let head = Head::start(ServerId(Uuid::from_u128(1)), 7).next(Timestamp(2), "a");
        assert_eq!(head.hash[..4], [75, 232, 138, 162]);
    }

    #[test]
    fn a_changed_or_shortened_log_is_noticed() {
        let start = Head::start(ServerId(Uuid::nil()), 7);
        let of =
            |texts: &[&str]| texts.iter().fold(start, |head, text| head.next(Timestamp(1), text));
        let ours = of(&["a", "b", "c"]);
        assert_eq!(compare(ours, of(&["a", "b", "c"]), true), None);
        assert_eq!(compare(ours, of(&["x", "b", "c"]), true), Some(Fault::Changed(3)));
        assert_eq!(compare(ours, of(&["a"]), true), Some(Fault::Missing(2, 3)));
        // Another server may simply not have received the rest yet.
        assert_eq!(compare(ours, of(&["a"]), false), None);
        assert_eq!(compare(of(&["a"]), ours, true), None);
    }
}
