//! The orders of the list of spaces.

use std::cmp::Ordering;

use knot_server_state::table::Table;
use knot_server_views::{feed::item::SpaceItem, status::state_label};

use crate::Column;

/// An order of spaces. Those with the same value in the column are sorted by name.
#[derive(Clone, Copy)]
pub(crate) struct Order {
    pub(crate) column: Column,
    pub(crate) is_descending: bool,
}

impl Order {
    /// Returns the first `count` spaces that `matches` accepts.
    ///
    /// `all_matches` returns them in any order, and `total` is their number. It is called only if they are so rare that
    /// sorting them costs less than a walk through the table.
    pub(crate) fn first_of<'a>(
        self,
        count: usize,
        table: &'a Table<SpaceItem>,
        matches: impl Fn(&SpaceItem) -> bool,
        (total, all_matches): (usize, impl FnOnce() -> Vec<&'a SpaceItem>),
    ) -> Vec<&'a SpaceItem> {
        if total.saturating_mul(total) <= count.saturating_mul(table.rows().len()) {
            return self.first(count, all_matches());
        }
        self.walk(table).filter(|space| matches(space)).take(count).collect()
    }

    /// Returns the first `count` of some spaces.
    pub(crate) fn first(self, count: usize, mut spaces: Vec<&SpaceItem>) -> Vec<&SpaceItem> {
        let order = |a: &&_, b: &&_| self.compare(a, b);
        if spaces.len() > count {
            // Cheaper than sorting the rest too.
            spaces.select_nth_unstable_by(count, order);
            spaces.truncate(count);
        }
        spaces.sort_unstable_by(order);
        spaces
    }

    /// Returns all spaces, as they are needed.
    pub(crate) fn walk(
        self,
        table: &Table<SpaceItem>,
    ) -> Box<dyn Iterator<Item = &SpaceItem> + '_> {
        let groups = match self.column {
            Column::Name if self.is_descending => return Box::new(table.rows().rev()),
            Column::Name => return Box::new(table.rows()),
            Column::Status => table.groups("status"),
            Column::Owner => table.groups("owner"),
            Column::Server => table.groups("server"),
            Column::Used => table.groups("used"),
        };
        if self.is_descending {
            Box::new(groups.rev().flatten())
        } else {
            Box::new(groups.flatten())
        }
    }

    fn compare(self, a: &SpaceItem, b: &SpaceItem) -> Ordering {
        let by_name = || (&a.view.name, &a.view.id).cmp(&(&b.view.name, &b.view.id));
        let order = match self.column {
            Column::Name => by_name(),
            Column::Status => state_label(&a.view).cmp(state_label(&b.view)),
            Column::Owner => a.view.owner.cmp(&b.view.owner),
            Column::Server => a.view.home.cmp(&b.view.home),
            Column::Used => a.used().cmp(b.used()),
        };
        if self.is_descending { order.reverse() } else { order }.then_with(by_name)
    }
}
