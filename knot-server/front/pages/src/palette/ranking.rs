//! Orders the spaces that a search finds.

use std::cmp::Reverse;

use knot_server_state::{access::Caller, auth::roles::Permission, table::Table};
use knot_server_views::feed::item::{SpaceItem, USER, of_user, visible};

use crate::{Column, Scope, Search, spaces::Order};

const LAST_USED: Order = Order { column: Column::Used, is_descending: true };

/// Returns up to `count` spaces: those with this name, then those with the text in their names, then all that it finds.
/// In each group, those of the user come first, and then the one that was used last.
pub(super) fn best<'a>(
    table: &'a Table<SpaceItem>,
    caller: &Caller,
    text: &str,
    count: usize,
) -> Vec<&'a SpaceItem> {
    let is_own = |space: &SpaceItem| Scope::of(caller, &space.doc) != Scope::All;
    if text.is_empty() && caller.may(Permission::SeeSpaces) {
        let own =
            (table.rows_with(USER, &caller.user.to_string()).len(), || of_user(table, caller, &[]));
        let own = LAST_USED.first_of(count, table, is_own, own);
        let others = LAST_USED.walk(table).filter(|space| !is_own(space));
        return own.into_iter().chain(others).take(count).collect();
    }
    let rank = |space: &'a SpaceItem| {
        let name = &space.view.name;
        (
            Reverse((name == text, name.contains(text), is_own(space), space.used())),
            name,
            space.doc.id(),
        )
    };
    let found = visible(table, caller, Search::new(text).words()).into_iter();
    let mut found = Vec::from_iter(found.map(|space| (rank(space), space)));
    if found.len() > count {
        found.select_nth_unstable_by_key(count, |(rank, _)| *rank);
        found.truncate(count);
    }
    found.sort_unstable_by_key(|(rank, _)| *rank);
    found.into_iter().map(|(_, space)| space).collect()
}
