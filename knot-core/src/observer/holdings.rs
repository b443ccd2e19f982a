//! What an observer holds, and how updates change it. Everything is stored before readers see it.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    path::Path,
    sync::Arc,
};

use super::{
    database::{Database, State},
    status::Error,
};
use crate::{
    KeyFingerprint,
    id::Kind,
    net::{ObserverTicket, observers::Refusal},
    replica::{Observed, Replica},
    schema::Schema,
    sync::observing::{Item, Key, Members, Page, Patch, Patches, Rules, Update, Version},
};

/// Maximum number of items in a page.
const MAX_PAGE_LEN: usize = 1_024;
/// The total [weight](Version::weight) that ends a page early, so that it fits into a frame.
const MAX_PAGE_WEIGHT: usize = 2_048;
/// Number of stored items that are shown at a time during a start.
const LOAD_STEP: usize = 256;

#[derive(Debug)]
pub(super) struct Holdings {
    observed: Observed,
    /// `None` for an observer in memory, and after a stop.
    database: Option<Database>,
    state: State,
    declared: BTreeMap<Kind, Rules>,
    /// While the observer starts over: the items that the current member has not sent.
    unconfirmed: Option<BTreeSet<Key>>,
    /// Whether starting over also forgets the removed members and keys, as after a restore of the cluster.
    forgets_members: bool,
    /// A patch has not fitted these kinds. The next comparison replaces their views.
    diverged: BTreeSet<Kind>,
    /// A patch of the current member has fitted these live documents. So its later ones fit too, without a check.
    fitting: BTreeSet<Key>,
}

impl Holdings {
    /// Reads a directory, and stores the ticket in it. Without a ticket, uses the stored one.
    pub(super) fn open(
        directory: Option<&Path>,
        ticket: Option<ObserverTicket>,
        schema: Schema,
        declared: BTreeMap<Kind, Rules>,
    ) -> Result<Self, Error> {
        if ticket.is_none() && !directory.is_some_and(Database::exists) {
            return Err(Error::NoTicket);
        }
        let mut database = directory.map(Database::open).transpose()?;
        let stored = database.as_ref().map(Database::state).transpose()?.flatten();
        let mut state = with_ticket(stored.clone(), ticket)?;
        for (kind, rules) in &declared {
            let covers = |known: &Rules| rules.iter().all(|(at, rule)| known.get(at) == Some(rule));
            if state.complete.remove(kind).as_ref().is_some_and(covers) {
                state.complete.insert(*kind, rules.clone());
            }
        }
        if state.sources.is_empty() {
            // Releases before 0.2.0 have not noted them.
            state.sources.extend(state.members.addresses.keys());
        }
        let observed = Observed::new(schema);
        if let Some(database) = &mut database {
            let mut items = Vec::new();
            let is_intact = database.items(|item| {
                items.extend(declared.contains_key(&item.key().kind()).then_some(item));
                if items.len() == LOAD_STEP {
                    observed.show(mem::take(&mut items), &[]);
                }
            })?;
            observed.show(items, &[]);
            if !is_intact {
                tracing::error!(
                    "the observer's database is damaged: fetching the lost items again"
                );
                state.complete.clear();
            }
            if stored.as_ref() != Some(&state) {
                database.commit((&[], &Patches::new()), &[], Some(&state))?;
            }
        }
        let (unconfirmed, forgets_members, diverged, fitting) = Default::default();
        Ok(Self {
            observed,
            database,
            state,
            declared,
            unconfirmed,
            forgets_members,
            diverged,
            fitting,
        })
    }

    pub(super) fn replica(&self) -> &Replica {
        self.observed.replica()
    }

    pub(super) fn state(&self) -> &State {
        &self.state
    }

    pub(super) fn declared(&self) -> &BTreeMap<Kind, Rules> {
        &self.declared
    }

    /// Returns whether the observer has received all declared kinds, merged by the declared rules.
    pub(super) fn is_complete(&self) -> bool {
        self.declared.keys().all(|kind| self.state.complete.contains_key(kind))
    }

    /// Returns whether [`Holdings::apply`] waits for a disk.
    pub(super) fn is_stored(&self) -> bool {
        self.database.is_some()
    }

    pub(super) fn close(&mut self) {
        self.database = None;
    }

    /// Lets the next comparison replace everything with what the member has.
    pub(super) fn start_over(&mut self) {
        (self.unconfirmed, self.forgets_members) = (Some(BTreeSet::new()), true);
    }

    /// Returns whether some items may have come from a member that was removed since. Its edits count as lost.
    pub(super) fn has_removed_source(&self) -> bool {
        !self.state.sources.is_disjoint(&self.state.members.removed)
    }

    /// Sets whether the next comparison replaces all items, unless the observer starts over anyway.
    pub(super) fn accept_older(&mut self, accepts: bool) {
        if !self.forgets_members {
            self.unconfirmed = accepts.then(BTreeSet::new);
        }
    }

    /// Returns the page after a key.
    pub(super) fn page(&mut self, after: Option<Key>) -> Page {
        self.fitting.clear();
        let (replica, kinds) = (self.observed.replica(), self.declared.keys().copied().collect());
        if let Some(unconfirmed) = &mut self.unconfirmed {
            *unconfirmed = replica.keys_after(&kinds, None, usize::MAX).into_iter().collect();
            return Page { held: Vec::new(), is_last: true };
        }
        let (mut held, mut weight) = (Vec::new(), 0);
        let keys = replica.keys_after(&kinds, after, MAX_PAGE_LEN);
        let mut is_last = keys.len() < MAX_PAGE_LEN;
        for key in keys {
            if weight >= MAX_PAGE_WEIGHT {
                is_last = false;
                break;
            }
            let version = match replica.version(key) {
                Some(Version::Heads(heads)) if self.is_outdated(key.kind()) => {
                    Version::Outdated(heads)
                }
                Some(version) => version,
                None => continue,
            };
            weight += version.weight();
            held.push((key, version));
        }
        Page { held, is_last }
    }

    /// Stores updates from the holder of a key in one commit, and then shows them. After an error, none of them is
    /// shown.
    pub(super) fn apply(
        &mut self,
        from: KeyFingerprint,
        updates: Vec<Update>,
    ) -> Result<(), Refusal> {
        let (mut items, mut state, mut is_compared) = (BTreeMap::new(), None, false);
        let (mut patches, mut replaced) = (Patches::new(), BTreeSet::new());
        for update in updates {
            match update {
                Update::Members { members, .. } => {
                    let state = state.get_or_insert_with(|| self.state.clone());
                    if self.forgets_members {
                        state.members = Members::default();
                    }
                    state.members.merge(members);
                    state.is_new_ticket = false;
                }
                Update::Item { item } if self.is_news(&item) => {
                    if let Some(unconfirmed) = &mut self.unconfirmed {
                        unconfirmed.remove(&item.key());
                    }
                    patches.remove(&item.key());
                    replaced.insert(item.key());
                    items.insert(item.key(), item);
                }
                Update::Patch { patch } => {
                    if self.patch(&mut items, &patch) {
                        patches.entry(Key::Document(patch.doc)).or_default().push(patch);
                    }
                }
                Update::Compared { awaited: 0 } => {
                    let state = state.get_or_insert_with(|| self.state.clone());
                    state.complete.extend(self.declared.clone());
                    is_compared = true;
                }
                Update::Item { .. }
                | Update::Live { .. }
                | Update::LiveListed {}
                | Update::NextPage {}
                | Update::Compared { .. } => {}
            }
        }
        for (key, applied) in &patches {
            if let Some(Item::Document { view, .. }) = items.get(key)
                && !self.fitting.contains(key)
                && applied.last().is_some_and(|last| !last.leads_to(&view.fields))
            {
                self.diverged.insert(key.kind());
                return Err(Refusal::Unavailable(format!(
                    "it merges `{}` differently from the previous member; fetching it again",
                    key.kind()
                )));
            }
        }
        patches.retain(|key, _| !replaced.contains(key));
        let items = Vec::from_iter(items.into_values());
        let known = state.as_ref().unwrap_or(&self.state);
        if let Some(&member) = known.members.keys.get(&from)
            && (is_compared || !(items.is_empty() || known.sources.contains(&member)))
        {
            let sources = &mut state.get_or_insert_with(|| self.state.clone()).sources;
            sources.retain(|_| !is_compared);
            sources.insert(member);
        }
        let forgotten = self.unconfirmed.iter().filter(|_| is_compared);
        let forgotten: Vec<Key> = forgotten.flatten().copied().collect();
        let state = state.filter(|state| *state != self.state);
        if let Some(database) = &mut self.database
            && (!items.is_empty() || !forgotten.is_empty() || state.is_some())
        {
            let committed = database.commit((&items, &patches), &forgotten, state.as_ref());
            committed.map_err(|error| Refusal::Unavailable(error.to_string()))?;
        }
        self.observed.show_patched(items, &patches, &forgotten);
        self.fitting.extend(patches.into_keys());
        replaced.iter().chain(&forgotten).for_each(|key| _ = self.fitting.remove(key));
        if is_compared {
            (self.unconfirmed, self.forgets_members) = (None, false);
            self.diverged.clear();
        }
        if let Some(state) = state {
            self.state = state;
        }
        Ok(())
    }

    /// Applies a patch to a document among `items`, or else to the one that is shown. Returns `false` if the patch
    /// begins at another state.
    fn patch(&self, items: &mut BTreeMap<Key, Item>, patch: &Patch) -> bool {
        let key = Key::Document(patch.doc);
        if !items.contains_key(&key) {
            items.extend(self.observed.copy(patch.doc, &patch.base).map(|copy| (key, copy)));
        }
        let Some(Item::Document { heads, view, .. }) = items.get_mut(&key) else { return false };
        if *heads != patch.base {
            return false;
        }
        heads.clone_from(&patch.heads);
        patch.apply(Arc::make_mut(view));
        true
    }

    /// Returns whether other rules than the member's may have merged the views of a kind.
    fn is_outdated(&self, kind: Kind) -> bool {
        !self.state.complete.contains_key(&kind) || self.diverged.contains(&kind)
    }

    /// Returns whether an item should replace what the observer holds. Only the member can order two
    /// sets of heads, so it sends no document that is older than the observer's.
    fn is_news(&self, item: &Item) -> bool {
        let kind = item.key().kind();
        let is_later = || match (self.replica().version(item.key()), item) {
            (Some(Version::Deleted), _) => false,
            (Some(Version::Heads(held)), Item::Document { heads, .. }) => {
                held != *heads || self.is_outdated(kind)
            }
            (Some(Version::Record(run, n)), Item::Record(record)) => {
                (run, n) < (record.run, record.n)
            }
            _ => true,
        };
        self.declared.contains_key(&kind) && (self.unconfirmed.is_some() || is_later())
    }
}

/// Returns the state with which an observer starts.
fn with_ticket(stored: Option<State>, ticket: Option<ObserverTicket>) -> Result<State, Error> {
    let Some(ticket) = ticket else { return stored.ok_or(Error::NoTicket) };
    match stored {
        Some(stored) if stored.ticket == ticket => Ok(stored),
        Some(stored) if stored.ticket.authority == ticket.authority => {
            Ok(State { ticket, is_new_ticket: true, ..stored })
        }
        Some(stored) if stored.members != Members::default() => Err(Error::OtherCluster),
        // No member has ever served this directory, so it belongs to no cluster.
        _ => {
            let (members, complete, sources) = Default::default();
            Ok(State { ticket, is_new_ticket: true, members, complete, sources })
        }
    }
}

#[cfg(test)]
mod tests;
