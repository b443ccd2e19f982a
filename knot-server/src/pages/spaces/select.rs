//! Filters, counts and sorts spaces, and selects those of one page.

use std::collections::{BTreeMap, HashMap};

use knot_api::Observed;

use crate::pages::{
    Column, PAGE_LEN, Scope, Search, SpaceCounts, SpaceQuery, effective_state, rows::ListedSpace,
    state_label,
};

/// Returns the spaces of a page. If that page no longer exists, changes the query to the last one.
///
/// `shown` has the ids of the rows that the user is looking at. They keep their order, even if they
/// no longer match. Other spaces follow as far as there is room.
pub(super) fn select<'a>(
    all: &'a [ListedSpace],
    query: &mut SpaceQuery,
    shown: &str,
) -> (Vec<&'a ListedSpace>, SpaceCounts) {
    let matching = matching(all, query);
    query.page = query.page.clamp(1, matching.len().div_ceil(PAGE_LEN).max(1));
    let places: HashMap<_, _> = shown.split_terminator(',').zip(0..PAGE_LEN).collect();
    let place = |space: &ListedSpace| places.get(space.view.id.as_str());
    let mut rows: Vec<_> = all.iter().filter(|space| place(space).is_some()).collect();
    rows.sort_by_key(|space| place(space));

    let page = matching.iter().copied().skip(query.skipped()).take(PAGE_LEN);
    let mut others = page.filter(|space| place(space).is_none());
    rows.extend(others.by_ref().take(PAGE_LEN.saturating_sub(rows.len())));
    let newest = rows.iter().map(|space| &space.view.created).max();
    let waiting = others.filter(|space| Some(&space.view.created) > newest).count();
    (rows, SpaceCounts { waiting, ..count(all, &matching) })
}

/// Returns the spaces that match a query, in its order.
fn matching<'a>(all: &'a [ListedSpace], query: &SpaceQuery) -> Vec<&'a ListedSpace> {
    let search = Search::new(&query.q);
    let is = |wanted: &str, value: &str| wanted.is_empty() || wanted.eq_ignore_ascii_case(value);
    let matches = |space: &&ListedSpace| {
        (query.show == Scope::All || query.show == space.scope)
            && (!query.outdated || space.view.update_available)
            && is(&query.status, state_label(&space.view))
            && is(&query.template, &space.view.template)
            && is(&query.server, &space.view.home)
            && search.finds(&space.texts())
    };
    let key = |space: &'a ListedSpace| match query.sort {
        Column::Name => &*space.view.name,
        Column::Status => state_label(&space.view),
        Column::Owner => &space.view.owner,
        Column::Server => &space.view.home,
        Column::Used => space.used(),
    };
    let mut matching: Vec<_> = all.iter().filter(matches).collect();
    matching.sort_by(|a, b| {
        let order = if query.is_descending() { key(b).cmp(key(a)) } else { key(a).cmp(key(b)) };
        order.then_with(|| a.view.name.cmp(&b.view.name))
    });
    matching
}

fn count(all: &[ListedSpace], matching: &[&ListedSpace]) -> SpaceCounts {
    let within = |scope| all.iter().filter(|space| space.scope == scope).count();
    let by = |value: fn(&ListedSpace) -> &str| {
        let mut counts = BTreeMap::new();
        for space in matching {
            *counts.entry(value(space)).or_default() += 1;
        }
        counts.into_iter().map(|(value, count)| (value.to_owned(), count)).collect()
    };
    let mut counts = SpaceCounts {
        all: all.len(),
        mine: within(Scope::Mine),
        shared: within(Scope::Shared),
        matching: matching.len(),
        outdated: matching.iter().filter(|space| space.view.update_available).count(),
        by_status: by(|space| state_label(&space.view)),
        by_template: by(|space| &space.view.template),
        by_server: by(|space| &space.view.home),
        ..SpaceCounts::default()
    };
    for ListedSpace { view, .. } in all.iter().filter(|space| !space.view.home_reachable) {
        let outage = counts.outages.entry(view.home.clone()).or_default();
        match effective_state(view) {
            Observed::Running => outage.working += 1,
            _ => outage.waiting += 1,
        }
    }
    counts
}
