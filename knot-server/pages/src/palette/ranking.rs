//! Finds the spaces that match a search best, without ranking all that match.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
};

use knot_core::{
    id::Id,
    model::{Space, User},
};
use knot_reconciler::indexes::Among;
use knot_server_state::{
    access::Caller, app::App, auth::roles::Permission, names::stem, trigrams::Trigrams,
};
use knot_server_views::feed::{Feed, SpaceChanges, item::SpaceItem};
use tokio::sync::Mutex;

use crate::{Search, rows::ListedSpace, search::Signature};

/// The ranking for the users who may see all spaces. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct SharedRanking(Arc<Mutex<Ranking>>);

/// Sorts the space that was used last first.
type Place = (Reverse<Arc<str>>, Id<Space>);

#[derive(Default)]
struct Ranking {
    /// The version of the feed that the spaces are from; `None` at first.
    version: Option<u64>,
    by_use: BTreeMap<Place, Candidate>,
    places: HashMap<Id<Space>, Place>,
    /// Only the shared ranking lasts long enough to need them.
    trigrams: Option<Trigrams<Id<Space>>>,
}

/// A space, with enough to rule it out for most searches without reading it.
struct Candidate {
    item: Arc<SpaceItem>,
    owner: Id<User>,
    is_shared: bool,
    name: Signature,
    texts: Signature,
}

impl SharedRanking {
    /// Passes the spaces that a text finds to `read`, the best first.
    pub(super) async fn search<T>(
        &self,
        app: &App,
        feed: &Feed,
        caller: &Caller,
        text: &str,
        read: impl FnOnce(&mut dyn Iterator<Item = ListedSpace>) -> T,
    ) -> T {
        let own = Mutex::default();
        let is_shared = caller.may(Permission::SeeSpaces);
        let mut ranking = if is_shared { &*self.0 } else { &own }.lock().await;
        let (version, changes) = feed.spaces_since(app, caller, ranking.version).await;
        ranking.apply(changes, is_shared);
        ranking.version = Some(version);
        let best = ranking.best(app, caller.user, text);
        read(&mut best.map(|space| ListedSpace::new(caller, Arc::clone(&space.item))))
    }
}

impl Ranking {
    fn apply(&mut self, changes: SpaceChanges, is_shared: bool) {
        let changes = match changes {
            SpaceChanges::Some(changes) => changes,
            SpaceChanges::All(items) => {
                *self = Self { trigrams: is_shared.then(Trigrams::default), ..Self::default() };
                items.into_iter().map(|item| (item.doc.id(), Some(item))).collect()
            }
        };
        for (id, item) in changes {
            let old = self.places.remove(&id).and_then(|place| self.by_use.remove(&place));
            if let Some(trigrams) = &mut self.trigrams {
                old.iter().for_each(|old| trigrams.remove(&id, &old.item.texts()));
                item.iter().for_each(|item| trigrams.insert(&id, &item.texts()));
            }
            let Some(item) = item else { continue };
            let place = (Reverse(Arc::from(item.used())), id);
            self.places.insert(id, place.clone());
            self.by_use.insert(place, Candidate::new(item));
        }
    }

    /// Returns the spaces with this name, then those with the text in their names, then all that it finds.
    /// In each group, those of the user come first.
    fn best(&self, app: &App, user: Id<User>, text: &str) -> impl Iterator<Item = &Candidate> {
        let stored = [text].into_iter().chain(stem(text));
        let named = stored.flat_map(|name| Among::All.named(&app.replica, name).take(usize::MAX));
        let named =
            named.filter_map(|space| self.by_use.get_key_value(self.places.get(&space.id())?));
        let mut named = Vec::from_iter(named.filter(|(_, space)| space.item.view.name == text));
        named.sort_by_key(|(place, space)| (!space.is_of(user), *place));

        let search = Search::new(text);
        let wanted = search.signature();
        let candidates = self.candidates(&search);
        let all = candidates.clone().filter(move |space| space.is_of(user)).chain(candidates);
        let by_name = all.clone().filter(move |space| {
            space.name.may_have(wanted) && space.item.view.name.contains(text)
        });
        let others = all
            .filter(move |space| space.texts.may_have(wanted) && search.finds(&space.item.texts()));
        let mut seen = HashSet::new();
        let best = named.into_iter().map(|(_, space)| space).chain(by_name).chain(others);
        best.filter(move |space| seen.insert(space.item.doc.id()))
    }

    /// Returns spaces that include all that a search finds, the one that was used last first.
    fn candidates(&self, search: &Search) -> impl Iterator<Item = &Candidate> + Clone + use<'_> {
        let few = self.trigrams.as_ref().and_then(|index| index.candidates(search.words()));
        let all = few.is_none().then(|| self.by_use.values()).into_iter().flatten();
        let mut few =
            Vec::from_iter(few.into_iter().flatten().filter_map(|id| self.places.get(id)));
        few.sort_unstable();
        few.into_iter().filter_map(|place| self.by_use.get(place)).chain(all)
    }
}

impl Candidate {
    fn new(item: Arc<SpaceItem>) -> Self {
        let (owner, is_shared) = (item.doc.owner(), item.doc.shared_with().next().is_some());
        let (name, texts) = (Signature::of(&[&item.view.name]), Signature::of(&item.texts()));
        Self { item, owner, is_shared, name, texts }
    }

    fn is_of(&self, user: Id<User>) -> bool {
        self.owner == user || (self.is_shared && self.item.doc.is_shared_with(user))
    }
}
