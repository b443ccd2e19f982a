//! Filters, counts and sorts spaces, and selects those of one page.

use std::collections::BTreeMap;

use knot_api::Observed;
use knot_core::{id::Id, model::Space};
use knot_server_state::{
    access::{Caller, may_see},
    auth::roles::Permission,
    table::Table,
};
use knot_server_views::{
    feed::item::{SHARED, SpaceItem, USER, of_user, visible},
    status::{effective_state, state_label},
};

use super::Order;
use crate::{PAGE_LEN, Scope, Search, SpaceCounts, SpaceQuery, listing, rows::ListedSpace};

/// A space, and the number of spaces that it stands for. They are equal in everything that the list counts.
type Set<'a> = (&'a SpaceItem, usize);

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
    let mut counts = totals(table, caller);
    let search = Search::new(&query.q);
    let found = match (query.show, search.words()) {
        (Scope::All, []) if caller.may(Permission::SeeSpaces) => None,
        (Scope::All, words) => Some(visible(table, caller, words)),
        (_, words) => Some(of_user(table, caller, words)),
    };
    let mut sets = sets(table, found.as_deref());
    sets.retain(|(space, _)| meets(query, caller, space));
    counts.matching = listing::total(&sets);
    let outdated = sets.iter().filter(|(space, _)| space.view.update_available);
    counts.outdated = outdated.map(|(_, count)| count).sum();
    [counts.by_status, counts.by_template, counts.by_server] =
        ["status", "template", "server"].map(|filter| values(&sets, filter));

    query.page = query.page.clamp(1, counts.matching.div_ceil(PAGE_LEN).max(1));
    let order = Order { column: query.sort, is_descending: query.is_descending() };
    let (end, sets) = (query.skipped() + PAGE_LEN, sets.into_iter().map(|(space, _)| space));
    let matching = if found.is_some() {
        order.first(end, sets.collect())
    } else {
        let all = || sets.flat_map(|space| table.rows_like(space)).collect();
        order.first_of(end, table, |space| meets(query, caller, space), (counts.matching, all))
    };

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

/// Returns each of some spaces as a set of its own, or else the sets of the whole table.
fn sets<'a>(table: &'a Table<SpaceItem>, spaces: Option<&[&'a SpaceItem]>) -> Vec<Set<'a>> {
    match spaces {
        Some(spaces) => spaces.iter().map(|space| (*space, 1)).collect(),
        None => table.alike().collect(),
    }
}

/// Returns those counts that depend on no query.
fn totals(table: &Table<SpaceItem>, caller: &Caller) -> SpaceCounts {
    let user = caller.user.to_string();
    let own = (!caller.may(Permission::SeeSpaces)).then(|| of_user(table, caller, &[]));
    let of_user = own.as_ref().map_or_else(|| table.rows_with(USER, &user).len(), Vec::len);
    let is_shared = |space: &&SpaceItem| {
        Scope::of(caller, &space.doc) == Scope::Shared && may_see(caller, &space.doc)
    };
    let shared = table.rows_with(SHARED, &user).filter(is_shared).count();
    let (mine, sets) = (of_user.saturating_sub(shared), sets(table, own.as_deref()));
    let mut totals = SpaceCounts { all: listing::total(&sets), mine, shared, ..Default::default() };
    for (SpaceItem { view, .. }, count) in sets {
        if !view.home_reachable {
            let outage = totals.outages.entry(view.home.clone()).or_default();
            match effective_state(view) {
                Observed::Running => outage.working += count,
                _ => outage.waiting += count,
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

/// Returns the values that some spaces have for a filter, each with its number of spaces.
fn values(sets: &[Set<'_>], filter: &str) -> BTreeMap<String, usize> {
    let counts = listing::counts(sets, filter).into_iter();
    counts.map(|(value, count)| (value.to_owned(), count)).collect()
}
