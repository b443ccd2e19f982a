//! Changes of plain structs, written once for all versions.

use std::collections::{BTreeMap, BTreeSet};

use knot_core::schema::Items;

/// A struct in a document.
pub(super) trait Item: Clone {
    /// Creates an item with this number as its name and size.
    fn numbered(number: u32) -> Self;
    /// Returns the unique name and the size. Both are 0 if the item is unreadable.
    fn numbers(&self) -> (u32, u32);
    fn resize(&mut self, size: u32);
}

/// A field of the document.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Place {
    One,
    List,
    Map,
    Rights,
    Set,
    /// A list whose items have their names as keys.
    Keyed,
}

impl Place {
    /// Lists and sets have no keys, so they are chosen twice as often.
    pub(super) const ALL: &[Self] = &[
        Self::One,
        Self::List,
        Self::List,
        Self::Map,
        Self::Rights,
        Self::Set,
        Self::Set,
        Self::Keyed,
    ];
    /// The fields whose items a revert returns.
    pub(super) const RETURNING: &[Self] = &[Self::List, Self::Map, Self::Keyed];
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Op {
    Insert,
    Resize,
    Remove,
    Retain,
    Clear,
    Move,
    Sort,
    /// Collects the items in reverse order.
    Reverse,
    /// Collects changed copies of the items.
    Rebuild,
    /// Removes an item, and inserts its value at another place.
    Reinsert,
    /// Assigns two items each other's values.
    Swap,
    /// Moves an item from the list to the map of rights.
    Promote,
    /// Resizes an item with the setters of `Edit`.
    Set,
    /// Replaces the list without keys. In the list with keys, it removes, changes, moves and adds an item.
    Reset,
    Revoke,
    Title,
    /// Adds to the counter of each item. At 0, the items trade their counts. Otherwise their marks rise too.
    Count,
    /// Makes other items the primary ones.
    Switch,
    /// Resizes an item in the JSON of the list with keys. That JSON has outdated counts and marks.
    Put,
    /// Like `Put`, with `assign` and a document in which all counts and marks of items are outdated.
    Assign,
    /// Resets counters in a map and a list by their paths.
    ResetItems,
    /// Gives each field its first items.
    Fill,
    /// Changes the data that only the wide version may know.
    Enrich,
}

impl Op {
    /// The operations of both versions.
    pub(super) const ALL: &[Self] = &[
        Self::Insert,
        Self::Resize,
        Self::Remove,
        Self::Retain,
        Self::Clear,
        Self::Move,
        Self::Sort,
        Self::Reverse,
        Self::Rebuild,
        Self::Reinsert,
        Self::Swap,
        Self::Promote,
        Self::Set,
        Self::Reset,
        Self::Revoke,
        Self::Title,
        Self::Count,
        Self::Switch,
        Self::Put,
        Self::Assign,
        Self::ResetItems,
    ];
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Change {
    pub(super) op: Op,
    pub(super) place: Place,
    /// A key, or an index modulo the length.
    pub(super) at: u8,
    /// A number that no earlier change has used.
    pub(super) number: u32,
}

impl Change {
    /// Returns the nearest change that a document has, depending on whether its items are `Serde` values.
    pub(super) fn new((op, place, at): (Op, Place, u8), number: u32, is_in_serde: bool) -> Self {
        let op = match op {
            Op::Count | Op::Switch | Op::Put | Op::Assign | Op::ResetItems if is_in_serde => {
                Op::Resize
            }
            op => op,
        };
        let place = match (op, place, is_in_serde) {
            (Op::Put | Op::Assign, ..)
            | (Op::Reset, Place::Keyed | Place::Map | Place::Set, false) => Place::Keyed,
            (Op::Reset | Op::Revoke | Op::Promote, ..)
            | (_, Place::Keyed, true)
            | (_, Place::Set, false) => Place::List,
            _ => place,
        };
        Self { op, place, at, number }
    }

    /// Returns whether the change separates values from their items.
    pub(super) fn copies(self) -> bool {
        matches!(self.op, Op::Reverse | Op::Rebuild | Op::Reinsert | Op::Swap | Op::Promote)
            && !matches!(self.place, Place::One | Place::Keyed)
    }

    /// Returns whether the change puts an item under another key of a map.
    pub(super) fn gives_new_key(self) -> bool {
        matches!(
            (self.op, self.place),
            (Op::Promote, _) | (Op::Reinsert | Op::Swap, Place::Map | Place::Rights)
        )
    }

    /// Returns whether the change writes all members of the items that stay in the list with keys.
    pub(super) fn resets_by_key(self) -> bool {
        (self.op, self.place) == (Op::Reset, Place::Keyed)
    }

    /// Returns the change without its outdated values, which must have no effect.
    pub(super) fn meant(self) -> Self {
        Self {
            op: if matches!(self.op, Op::Put | Op::Assign) { Op::Resize } else { self.op },
            ..self
        }
    }

    /// Returns the insertions of [`Op::Fill`]. Their numbers are below 100.
    pub(super) fn first_items() -> impl Iterator<Item = Self> {
        let places = [Place::One, Place::List, Place::Map, Place::Rights, Place::Set, Place::Keyed];
        let slots = places.into_iter().flat_map(|place| (0..3).map(move |at| (place, at)));
        slots.zip(1..).map(|((place, at), number)| Self { op: Op::Insert, place, at, number })
    }

    pub(super) fn apply_to_item<T: Item>(self, item: &mut T) {
        match (self.op, item.numbers()) {
            (Op::Insert, (0, _)) => *item = T::numbered(self.number),
            // A setter overwrites an unreadable value on purpose.
            (Op::Set, (0, _)) => {}
            _ => item.resize(self.number),
        }
    }

    pub(super) fn apply_to_list<T: Item>(self, list: &mut Items<T>) {
        let [at, next] = [self.at, self.at + 1].map(|at| usize::from(at) % list.len().max(1));
        match self.op {
            Op::Insert => list.insert(at, T::numbered(self.number)),
            Op::Reset => {
                for op in [Op::Remove, Op::Resize, Op::Move, Op::Insert] {
                    Self { op, ..self }.apply_to_list(list);
                }
            }
            _ if list.is_empty() => {}
            Op::Remove => _ = list.remove(at),
            Op::Retain => list.retain(is_odd),
            Op::Clear => list.clear(),
            Op::Move => assert!(list.move_item(at, next)),
            Op::Sort => list.sort_by_key(T::numbers),
            Op::Reverse => *list = list.iter().rev().cloned().collect(),
            Op::Rebuild => *list = list.iter().map(|item| self.resized(item)).collect(),
            Op::Reinsert => {
                let item = list.remove(at);
                list.extend(item);
            }
            Op::Swap => (list[at], list[next]) = (list[next].clone(), list[at].clone()),
            _ => self.apply_to_item(&mut list[at]),
        }
    }

    pub(super) fn apply_to_map<T: Item>(self, map: &mut BTreeMap<u8, T>) {
        let free = (0..u8::MAX).find(|key| !map.contains_key(key)).unwrap();
        match self.op {
            Op::Insert => _ = map.insert(free, T::numbered(self.number)),
            Op::Remove => _ = map.remove(&self.at),
            Op::Retain => map.retain(|_, item| is_odd(&*item)),
            Op::Clear => map.clear(),
            Op::Rebuild => {
                *map = map.iter().map(|(key, item)| (*key, self.resized(item))).collect()
            }
            Op::Reinsert | Op::Swap => {
                let item = map.remove(&self.at);
                map.extend(item.map(|item| (free, item)));
            }
            _ => map.get_mut(&self.at).into_iter().for_each(|item| self.apply_to_item(item)),
        }
    }

    pub(super) fn apply_to_set<T: Item + Ord>(self, set: &mut BTreeSet<T>) {
        let mut list: Items<T> = set.iter().cloned().collect();
        list.sort_by_key(T::numbers);
        self.apply_to_list(&mut list);
        *set = list.into_iter().collect();
    }

    /// Applies the operations on the two fields that every document has.
    pub(super) fn apply_to_both<T: Item>(self, list: &mut Items<T>, rights: &mut BTreeMap<u8, T>) {
        match (self.op, self.place) {
            (Op::Reset, _) => *list = vec![T::numbered(self.number)].into(),
            (Op::Revoke, _) => _ = rights.remove(&self.at),
            (Op::Promote, _) => {
                let free = rights.keys().next_back().map_or(0, |last| last + 1);
                rights.extend(list.pop().map(|item| (free, item)));
            }
            (_, Place::Rights) => self.apply_to_map(rights),
            _ => self.apply_to_list(list),
        }
    }

    fn resized<T: Item>(self, item: &T) -> T {
        let mut copy = item.clone();
        copy.resize(self.number);
        copy
    }
}

fn is_odd<T: Item>(item: &T) -> bool {
    item.numbers().1 % 2 == 1
}
