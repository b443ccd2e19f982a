//! Orders the spaces that a search finds.

use std::{cmp::Reverse, collections::BinaryHeap, iter};

use knot_server_state::{access::Caller, table::Table};
use knot_server_views::feed::item::{SpaceItem, visible};

use crate::{Scope, Search, rows::ListedSpace};

/// Returns the spaces with this name, then those with the text in their names, then all that it finds.
/// In each group, those of the user come first, and then the one that was used last.
pub(super) fn best<'a>(
    table: &'a Table<SpaceItem>,
    caller: &'a Caller,
    text: &str,
) -> impl Iterator<Item = ListedSpace> + use<'a> {
    let found = visible(table, caller, Search::new(text).words());
    let rank = |(index, &space): (usize, &&'a SpaceItem)| {
        let (name, is_own) = (&space.view.name, Scope::of(caller, &space.doc) != Scope::All);
        (name == text, name.contains(text), is_own, space.used(), Reverse(space.doc.id()), index)
    };
    // Callers need only the first few.
    let mut ranks: BinaryHeap<_> = found.iter().enumerate().map(rank).collect();
    iter::from_fn(move || {
        let (.., index) = ranks.pop()?;
        Some(ListedSpace::new(caller, SpaceItem::clone(found.get(index)?)))
    })
}
