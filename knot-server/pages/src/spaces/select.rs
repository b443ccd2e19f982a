//! Filters, counts and sorts spaces, and selects those of one page.
//!
//! An open page asks again after each change. So the results for long lists are kept, and only the
//! spaces that have changed are looked at again.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, HashMap, VecDeque},
    sync::Arc,
};

use knot_api::Observed;
use knot_core::{
    id::Id,
    model::{Space, User},
};
use knot_server_state::{access::Caller, app::App, auth::roles::Permissions, trigrams::Trigrams};
use knot_server_views::feed::{Feed, SpaceChanges};
use tokio::sync::Mutex;

use crate::{
    Column, PAGE_LEN, Scope, Search, SpaceCounts, SpaceQuery, effective_state, rows::ListedSpace,
    state_label,
};

/// Maximum number of users whose lists are kept.
const MAX_KEPT: usize = 16;
/// The number of visible spaces from which a list is kept.
const MIN_KEPT_LEN: usize = PAGE_LEN;
/// Maximum number of selections of one list.
const MAX_SELECTIONS: usize = 8;
/// With more changes than this, only the selection that is asked for follows them.
const MAX_FOLLOWED: usize = 256;

/// The lists that were used last, the latest first. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Selections(Arc<Mutex<VecDeque<(Viewer, List)>>>);

type Viewer = (Id<User>, Permissions);

/// The spaces that a user may see.
#[derive(Default)]
struct List {
    /// The version of the feed that the spaces are from; `None` at first.
    version: Option<u64>,
    all: HashMap<Id<Space>, ListedSpace>,
    /// Those counts that depend on no query.
    totals: SpaceCounts,
    /// Built by the first search.
    trigrams: Option<Trigrams<Id<Space>>>,
    /// The one that was used last comes first.
    selections: VecDeque<Selection>,
}

/// The spaces of a list that match a query.
struct Selection {
    /// The query, without its page.
    query: SpaceQuery,
    search: Search,
    /// In the order of the query.
    matching: Vec<ListedSpace>,
    /// Those counts that depend on the query.
    counts: SpaceCounts,
}

impl Selections {
    /// Returns the spaces of a page. If that page no longer exists, changes the query to the last one.
    ///
    /// `shown` has the ids of the rows that the user is looking at. They keep their order, even if they
    /// no longer match. Other spaces follow as far as there is room.
    pub(super) async fn select(
        &self,
        app: &App,
        feed: &Feed,
        caller: &Caller,
        query: &mut SpaceQuery,
        shown: &str,
    ) -> (Vec<ListedSpace>, SpaceCounts) {
        let (viewer, wanted) =
            ((caller.user, caller.permissions), SpaceQuery { page: 0, ..query.clone() });
        let mut kept = self.0.lock().await;
        let known = kept.iter().position(|(other, _)| *other == viewer);
        let mut list = known.and_then(|index| Some(kept.remove(index)?.1)).unwrap_or_default();
        let (version, changes) = feed.spaces_since(app, caller, list.version).await;
        list.apply(caller, changes, &wanted);
        list.version = Some(version);
        let selection = list.take_selection(wanted);
        let page = selection.page(&list, query, shown);
        list.selections.push_front(selection);
        list.selections.truncate(MAX_SELECTIONS);
        if list.all.len() >= MIN_KEPT_LEN {
            kept.push_front((viewer, list));
            kept.truncate(MAX_KEPT);
        }
        page
    }
}

impl List {
    fn apply(&mut self, caller: &Caller, changes: SpaceChanges, wanted: &SpaceQuery) {
        let changes = match changes {
            SpaceChanges::Some(changes) => changes,
            SpaceChanges::All(items) => {
                *self = Self::default();
                items.into_iter().map(|item| (item.doc.id(), Some(item))).collect()
            }
        };
        self.selections.retain(|one| changes.len() <= MAX_FOLLOWED || one.query == *wanted);
        for (id, item) in changes {
            if let Some(old) = self.all.remove(&id) {
                self.count(&old, -1);
                self.trigrams.iter_mut().for_each(|index| index.remove(&id, &old.texts()));
                self.selections.iter_mut().for_each(|selection| selection.remove(&old));
            }
            if let Some(new) = item.map(|item| ListedSpace::new(caller, item)) {
                self.count(&new, 1);
                self.trigrams.iter_mut().for_each(|index| index.insert(&id, &new.texts()));
                self.selections.iter_mut().for_each(|selection| selection.insert(&new));
                self.all.insert(id, new);
            }
        }
    }

    /// Adds a space to the totals, or removes it.
    fn count(&mut self, space: &ListedSpace, step: isize) {
        let (view, totals) = (&space.view, &mut self.totals);
        add_if(&mut totals.all, true, step);
        add_if(&mut totals.mine, space.scope == Scope::Mine, step);
        add_if(&mut totals.shared, space.scope == Scope::Shared, step);
        if !view.home_reachable {
            let works = effective_state(view) == Observed::Running;
            let outage = totals.outages.entry(view.home.clone()).or_default();
            add_if(&mut outage.working, works, step);
            add_if(&mut outage.waiting, !works, step);
            totals.outages.retain(|_, outage| outage.working + outage.waiting > 0);
        }
    }

    /// Removes the selection for a query from those that are kept, or creates it.
    fn take_selection(&mut self, query: SpaceQuery) -> Selection {
        let known = self.selections.iter().position(|one| one.query == query);
        if let Some(selection) = known.and_then(|index| self.selections.remove(index)) {
            return selection;
        }
        if self.trigrams.is_none() && !query.q.is_empty() && self.all.len() >= MIN_KEPT_LEN {
            let index = self.trigrams.insert(Trigrams::default());
            self.all.iter().for_each(|(id, space)| index.insert(id, &space.texts()));
        }
        let search = Search::new(&query.q);
        match self.trigrams.as_ref().and_then(|index| index.candidates(search.words())) {
            Some(few) => Selection::new(query, few.iter().filter_map(|id| self.all.get(id))),
            None => Selection::new(query, self.all.values()),
        }
    }
}

impl Selection {
    fn new<'a>(query: SpaceQuery, candidates: impl Iterator<Item = &'a ListedSpace>) -> Self {
        let (matching, counts) = Default::default();
        let mut new = Self { search: Search::new(&query.q), query, matching, counts };
        new.matching = candidates.filter(|space| new.count(space, 1)).cloned().collect();
        new.matching.sort_unstable_by(|a, b| compare(&new.query, a, b));
        new
    }

    fn insert(&mut self, space: &ListedSpace) {
        if self.count(space, 1)
            && let Err(place) = self.place_of(space)
        {
            self.matching.insert(place, space.clone());
        }
    }

    fn remove(&mut self, space: &ListedSpace) {
        if self.count(space, -1)
            && let Ok(place) = self.place_of(space)
        {
            self.matching.remove(place);
        }
    }

    fn place_of(&self, space: &ListedSpace) -> Result<usize, usize> {
        self.matching.binary_search_by(|other| compare(&self.query, other, space))
    }

    /// Returns whether a space matches the query. If so, adds it to the counts or removes it.
    fn count(&mut self, space: &ListedSpace, step: isize) -> bool {
        let (matches, view, counts) = (self.matches(space), &space.view, &mut self.counts);
        if matches {
            add_if(&mut counts.matching, true, step);
            add_if(&mut counts.outdated, view.update_available, step);
            add_to(&mut counts.by_status, state_label(view), step);
            add_to(&mut counts.by_template, &view.template, step);
            add_to(&mut counts.by_server, &view.home, step);
        }
        matches
    }

    fn matches(&self, space: &ListedSpace) -> bool {
        let Self { query, search, .. } = self;
        let is =
            |wanted: &str, value: &str| wanted.is_empty() || wanted.eq_ignore_ascii_case(value);
        (query.show == Scope::All || query.show == space.scope)
            && (!query.outdated || space.view.update_available)
            && is(&query.status, state_label(&space.view))
            && is(&query.template, &space.view.template)
            && is(&query.server, &space.view.home)
            && search.finds(&space.texts())
    }

    fn page(
        &self,
        list: &List,
        query: &mut SpaceQuery,
        shown: &str,
    ) -> (Vec<ListedSpace>, SpaceCounts) {
        query.page = query.page.clamp(1, self.matching.len().div_ceil(PAGE_LEN).max(1));
        let mut ids = Vec::new();
        for id in shown.split_terminator(',').take(PAGE_LEN).filter_map(|id| id.parse().ok()) {
            if !ids.contains(&id) {
                ids.push(id);
            }
        }
        let mut rows: Vec<_> = ids.iter().filter_map(|id| list.all.get(id)).collect();
        let page = self.matching.iter().skip(query.skipped()).take(PAGE_LEN);
        let mut others = page.filter(|space| !ids.contains(&space.doc.id()));
        rows.extend(others.by_ref().take(PAGE_LEN.saturating_sub(rows.len())));
        let newest = rows.iter().map(|space| &space.view.created).max();
        let waiting = others.filter(|space| Some(&space.view.created) > newest).count();
        let SpaceCounts { all, mine, shared, outages, .. } = list.totals.clone();
        let counts = SpaceCounts { all, mine, shared, outages, waiting, ..self.counts.clone() };
        (rows.into_iter().cloned().collect(), counts)
    }
}

fn compare(query: &SpaceQuery, a: &ListedSpace, b: &ListedSpace) -> Ordering {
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

fn add_if(count: &mut usize, applies: bool, step: isize) {
    *count = count.saturating_add_signed(if applies { step } else { 0 });
}

/// Changes the count of a value. Values without spaces are left out.
fn add_to(counts: &mut BTreeMap<String, usize>, value: &str, step: isize) {
    match counts.get_mut(value) {
        Some(1) if step < 0 => drop(counts.remove(value)),
        Some(count) => *count = count.saturating_add_signed(step),
        None => drop(counts.insert(value.to_owned(), 1)),
    }
}
