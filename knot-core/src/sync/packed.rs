//! Packed lists for comparisons, which avoid a CBOR item for each of thousands of sums or items.
//!
//! A packed list is one byte string. Readers return only well-formed entries whose prefixes ascend
//! and do not overlap, up to a limit. The next comparison finds the rest.
//!
//! Below the root, a node is sent as 32 bits of a hash of its sum and a salt, which halves the
//! bytes sent. That hides a difference once in four billion nodes. The roots are compared in full
//! and show that another comparison is due, which uses another salt.

use bytes::{Buf as _, Bytes};
use serde::{Deserialize, Serialize};

use super::tree::{ItemKey, Prefix};

/// The maximum number of nodes read from one `Nodes`.
pub(super) const MAX_NODES: usize = 128;
/// The maximum number of levels between a node and its sums.
pub(super) const MAX_LEVELS: u8 = 2;

/// The sums of the nodes `levels` levels below some others.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Nodes {
    /// The salt of the sums. Each comparison uses another one.
    pub salt: u32,
    /// The number of levels between each node and its sums.
    pub levels: u8,
    /// For each node: its prefix (3 bytes), then its sums (4 bytes each, in order).
    packed: Bytes,
}

impl Nodes {
    /// Packs nodes with their sums.
    pub fn new(salt: u32, levels: u8, nodes: impl IntoIterator<Item = (Prefix, Vec<u32>)>) -> Self {
        let mut packed = Vec::new();
        for (prefix, sums) in nodes {
            packed.extend(prefix.to_bytes());
            packed.extend(sums.iter().flat_map(|sum| sum.to_be_bytes()));
        }
        Self { salt, levels, packed: packed.into() }
    }

    /// Returns the nodes with their sums, up to the first invalid entry.
    pub fn read(&self) -> impl Iterator<Item = (Prefix, Vec<u32>)> {
        let sums = 1_usize << (4 * u32::from(self.levels.min(MAX_LEVELS)));
        let levels = self.levels;
        let mut packed = self.packed.clone();
        let mut order = Ascending::default();
        let read = move || {
            if packed.remaining() < 3 + 4 * sums || !(1..=MAX_LEVELS).contains(&levels) {
                return None;
            }
            let prefix = order.take(&mut packed)?;
            (levels <= prefix.levels()).then_some(())?;
            Some((prefix, (0..sums).map(|_| packed.get_u32()).collect()))
        };
        std::iter::from_fn(read).take(MAX_NODES)
    }
}

/// All items below some nodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Buckets(
    /// For each node: its prefix (3 bytes), the number of items (2 bytes), then the items.
    Bytes,
);

impl Buckets {
    /// Packs nodes with their items.
    pub fn new(buckets: impl IntoIterator<Item = (Prefix, Vec<(ItemKey, u64)>)>) -> Self {
        let mut packed = Vec::new();
        for (prefix, items) in buckets {
            let count = u16::try_from(items.len()).unwrap_or(u16::MAX);
            packed.extend(prefix.to_bytes());
            packed.extend(count.to_be_bytes());
            items.iter().take(count.into()).for_each(|item| pack(&mut packed, item));
        }
        Self(packed.into())
    }

    /// Returns the nodes with their items, up to the first invalid entry.
    pub fn read(&self) -> impl Iterator<Item = (Prefix, Vec<(ItemKey, u64)>)> {
        let mut packed = self.0.clone();
        let mut order = Ascending::default();
        std::iter::from_fn(move || {
            if packed.remaining() < 5 {
                return None;
            }
            let prefix = order.take(&mut packed)?;
            let count = usize::from(packed.get_u16());
            let items = (0..count).map_while(|_| unpack(&mut packed)).collect::<Vec<_>>();
            (items.len() == count).then_some((prefix, items))
        })
    }
}

/// Items, each with its key and 64 bits of its digest, or of the hash of one of its changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Items(
    /// 24 bytes for each item.
    Bytes,
);

impl Items {
    /// Packs items.
    pub fn new(items: &[(ItemKey, u64)]) -> Self {
        let mut packed = Vec::with_capacity(items.len() * 24);
        items.iter().for_each(|item| pack(&mut packed, item));
        Self(packed.into())
    }

    /// Returns at most `max` items.
    pub fn read(&self, max: usize) -> impl Iterator<Item = (ItemKey, u64)> {
        let mut packed = self.0.clone();
        std::iter::from_fn(move || unpack(&mut packed)).take(max)
    }
}

fn pack(packed: &mut Vec<u8>, (key, digest): &(ItemKey, u64)) {
    packed.extend(key.to_bytes());
    packed.extend(digest.to_be_bytes());
}

fn unpack(packed: &mut Bytes) -> Option<(ItemKey, u64)> {
    if packed.remaining() < 24 {
        return None;
    }
    let mut key = [0; 16];
    packed.copy_to_slice(&mut key);
    Some((ItemKey::from_bytes(key), packed.get_u64()))
}

/// Reads prefixes that ascend and do not overlap, so that no part of the tree is compared twice.
#[derive(Default)]
struct Ascending(Option<ItemKey>);

impl Ascending {
    fn take(&mut self, packed: &mut Bytes) -> Option<Prefix> {
        let mut bytes = [0; 3];
        packed.copy_to_slice(&mut bytes);
        let prefix = Prefix::from_bytes(bytes)?;
        let (first, last) = prefix.range();
        if self.0.is_some_and(|before| first <= before) {
            return None;
        }
        self.0 = Some(last);
        Some(prefix)
    }
}
