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
use tokio::sync::Mutex;

use crate::{
    access::Caller,
    api::events::feed::{Feed, SpaceChanges},
    app::App,
    auth::roles::Permissions,
    pages::{
        Column, PAGE_LEN, Scope, Search, SpaceCounts, SpaceQuery, effective_state,
        rows::ListedSpace, state_label,
    },
};

/// Maximum number of selections that are kept.
const MAX_KEPT: usize = 16;
/// The number of visible spaces from which a selection is kept.
const MIN_KEPT_LEN: usize = PAGE_LEN;

/// The selections that were used last, the latest first. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Selections(Arc<Mutex<VecDeque<Selection>>>);

/// The spaces that match a query, for one user.
struct Selection {
    viewer: (Id<User>, Permissions),
    /// The query, without its page.
    query: SpaceQuery,
    search: Search,
    /// The version of the feed that the spaces are from; `None` at first.
    version: Option<u64>,
    /// All spaces that the user may see.
    all: HashMap<Id<Space>, ListedSpace>,
    /// Those that match, in the order of the query.
    matching: Vec<ListedSpace>,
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
        let known = kept.iter().position(|one| one.viewer == viewer && one.query == wanted);
        let known = known.and_then(|index| kept.remove(index));
        let mut selection = known.unwrap_or_else(|| Selection::new(viewer, wanted));
        let (version, changes) = feed.spaces_since(app, caller, selection.version).await;
        selection.apply(caller, changes);
        selection.version = Some(version);
        let page = selection.page(query, shown);
        if selection.all.len() >= MIN_KEPT_LEN {
            kept.push_front(selection);
            kept.truncate(MAX_KEPT);
        }
        page
    }
}

impl Selection {
    fn new(viewer: (Id<User>, Permissions), query: SpaceQuery) -> Self {
        let (all, matching, counts) = Default::default();
        Self { viewer, search: Search::new(&query.q), query, version: None, all, matching, counts }
    }

    fn apply(&mut self, caller: &Caller, changes: SpaceChanges) {
        match changes {
            SpaceChanges::All(spaces) => {
                (self.all, self.matching, self.counts) = Default::default();
                for space in spaces.into_iter().map(|item| ListedSpace::new(caller, item)) {
                    if self.count(&space, 1) {
                        self.matching.push(space.clone());
                    }
                    self.all.insert(space.doc.id(), space);
                }
                self.matching.sort_unstable_by(|a, b| compare(&self.query, a, b));
            }
            SpaceChanges::Some(spaces) => {
                for (id, item) in spaces {
                    self.replace(id, item.map(|item| ListedSpace::new(caller, item)));
                }
            }
        }
    }

    fn replace(&mut self, id: Id<Space>, new: Option<ListedSpace>) {
        if let Some(old) = self.all.remove(&id)
            && self.count(&old, -1)
            && let Ok(place) = self.place_of(&old)
        {
            self.matching.remove(place);
        }
        let Some(new) = new else { return };
        if self.count(&new, 1)
            && let Err(place) = self.place_of(&new)
        {
            self.matching.insert(place, new.clone());
        }
        self.all.insert(id, new);
    }

    fn place_of(&self, space: &ListedSpace) -> Result<usize, usize> {
        self.matching.binary_search_by(|other| compare(&self.query, other, space))
    }

    /// Adds a space to the counts, or removes it. Returns whether it matches the query.
    fn count(&mut self, space: &ListedSpace, step: isize) -> bool {
        let (matches, view, counts) = (self.matches(space), &space.view, &mut self.counts);
        let add = |count: &mut usize, applies: bool| {
            *count = count.saturating_add_signed(if applies { step } else { 0 });
        };
        add(&mut counts.all, true);
        add(&mut counts.mine, space.scope == Scope::Mine);
        add(&mut counts.shared, space.scope == Scope::Shared);
        add(&mut counts.matching, matches);
        add(&mut counts.outdated, matches && view.update_available);
        if !view.home_reachable {
            let works = effective_state(view) == Observed::Running;
            let outage = counts.outages.entry(view.home.clone()).or_default();
            add(&mut outage.working, works);
            add(&mut outage.waiting, !works);
            counts.outages.retain(|_, outage| outage.working + outage.waiting > 0);
        }
        if matches {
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

    fn page(&self, query: &mut SpaceQuery, shown: &str) -> (Vec<ListedSpace>, SpaceCounts) {
        query.page = query.page.clamp(1, self.matching.len().div_ceil(PAGE_LEN).max(1));
        let mut ids = Vec::new();
        for id in shown.split_terminator(',').take(PAGE_LEN).filter_map(|id| id.parse().ok()) {
            if !ids.contains(&id) {
                ids.push(id);
            }
        }
        let mut rows: Vec<_> = ids.iter().filter_map(|id| self.all.get(id)).collect();
        let page = self.matching.iter().skip(query.skipped()).take(PAGE_LEN);
        let mut others = page.filter(|space| !ids.contains(&space.doc.id()));
        rows.extend(others.by_ref().take(PAGE_LEN.saturating_sub(rows.len())));
        let newest = rows.iter().map(|space| &space.view.created).max();
        let waiting = others.filter(|space| Some(&space.view.created) > newest).count();
        (rows.into_iter().cloned().collect(), SpaceCounts { waiting, ..self.counts.clone() })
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

/// Changes the count of a value. Values without spaces are left out.
fn add_to(counts: &mut BTreeMap<String, usize>, value: &str, step: isize) {
    match counts.get_mut(value) {
        Some(1) if step < 0 => drop(counts.remove(value)),
        Some(count) => *count = count.saturating_add_signed(step),
        None => drop(counts.insert(value.to_owned(), 1)),
    }
}
