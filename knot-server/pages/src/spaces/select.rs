//! Filters, counts and sorts spaces, and selects those of one page.

use std::{cmp::Ordering, collections::BTreeMap};

use knot_api::Observed;
use knot_core::{id::Id, model::Space};
use knot_server_state::{
    access::{Caller, may_see},
    table::Table,
};
use knot_server_views::{
    feed::item::{SpaceItem, visible},
    status::{effective_state, state_label},
};

use crate::{
    Column, PAGE_LEN, Scope, Search, SpaceCounts, SpaceQuery, listing::counts, rows::ListedSpace,
};

/// Returns the spaces of a page. If that page no longer exists, changes the query to the last one.
///
/// `shown` has the ids of the rows that the user is looking at. They keep their order, even if they
/// no longer match. Other spaces follow as far as there is room.
pub(super) fn select(
    table: &Table<SpaceItem>,
    caller: &Caller,
    query: &mut SpaceQuery,
    shown: &str,
) -> (Vec<ListedSpace>, SpaceCounts) {
    let (all, search) = (visible(table, caller, &[]), Search::new(&query.q));
    let mut counts = totals(caller, &all);
    let mut matching =
        if query.q.is_empty() { all } else { visible(table, caller, search.words()) };
    matching.retain(|space| meets(query, caller, space));
    counts.matching = matching.len();
    counts.outdated = matching.iter().filter(|space| space.view.update_available).count();
    [counts.by_status, counts.by_template, counts.by_server] =
        ["status", "template", "server"].map(|filter| values(table, &matching, filter));

    query.page = query.page.clamp(1, matching.len().div_ceil(PAGE_LEN).max(1));
    let (end, order) = (query.skipped() + PAGE_LEN, |a: &&_, b: &&_| compare(query, a, b));
    if matching.len() > end {
        // Cheaper than sorting the spaces of later pages.
        matching.select_nth_unstable_by(end, order);
        matching.truncate(end);
    }
    matching.sort_unstable_by(order);

    let mut ids = Vec::<Id<Space>>::new();
    for id in shown.split_terminator(',').take(PAGE_LEN).filter_map(|id| id.parse().ok()) {
        if !ids.contains(&id) {
            ids.push(id);
        }
    }
    let kept = ids.iter().filter_map(|id| table.get((*id).into()));
    let mut rows = Vec::from_iter(kept.filter(|space| may_see(caller, &space.doc)));
    let page = matching.into_iter().skip(query.skipped());
    let mut others = page.filter(|space| !ids.contains(&space.doc.id()));
    rows.extend(others.by_ref().take(PAGE_LEN.saturating_sub(rows.len())));
    let newest = rows.iter().map(|space| &space.view.created).max();
    counts.waiting = others.filter(|space| Some(&space.view.created) > newest).count();
    (rows.into_iter().map(|space| ListedSpace::new(caller, space.clone())).collect(), counts)
}

/// Returns those counts that depend on no query.
fn totals(caller: &Caller, spaces: &[&SpaceItem]) -> SpaceCounts {
    let mut totals = SpaceCounts { all: spaces.len(), ..SpaceCounts::default() };
    for SpaceItem { doc, view, .. } in spaces {
        match Scope::of(caller, doc) {
            Scope::Mine => totals.mine += 1,
            Scope::Shared => totals.shared += 1,
            Scope::All => {}
        }
        if !view.home_reachable {
            let outage = totals.outages.entry(view.home.clone()).or_default();
            match effective_state(view) {
                Observed::Running => outage.working += 1,
                _ => outage.waiting += 1,
            }
        }
    }
    totals
}

/// Returns whether a space passes the filters of a query.
fn meets(query: &SpaceQuery, caller: &Caller, space: &SpaceItem) -> bool {
    let is = |wanted: &str, value: &str| wanted.is_empty() || wanted.eq_ignore_ascii_case(value);
    (query.show == Scope::All || query.show == Scope::of(caller, &space.doc))
        && (!query.outdated || space.view.update_available)
        && is(&query.status, state_label(&space.view))
        && is(&query.template, &space.view.template)
        && is(&query.server, &space.view.home)
}

/// Returns the values that some of a table's spaces have for a filter, each with its number of spaces.
fn values(
    table: &Table<SpaceItem>,
    spaces: &[&SpaceItem],
    filter: &str,
) -> BTreeMap<String, usize> {
    let is_all = spaces.len() == table.rows().len();
    let counts = if is_all { table.counts(filter) } else { counts(spaces, filter) };
    counts.into_iter().map(|(value, count)| (value.to_owned(), count)).collect()
}

fn compare(query: &SpaceQuery, a: &SpaceItem, b: &SpaceItem) -> Ordering {
    let [first, second] = [a, b].map(|space| match query.sort {
        Column::Name => &*space.view.name,
        Column::Status => state_label(&space.view),
        Column::Owner => &space.view.owner,
        Column::Server => &space.view.home,
        Column::Used => space.used(),
    });
    let order = if query.is_descending() { second.cmp(first) } else { first.cmp(second) };
    order.then_with(|| (&a.view.name, a.doc.id()).cmp(&(&b.view.name, b.doc.id())))
}
