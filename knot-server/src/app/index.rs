//! An index of spaces by owner, name and home. It follows changes, so that looking up one space
//! does not read all of them.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use knot_core::{
    clock::Timestamp,
    id::{Id, ServerId},
    model::{Space, Template, User},
    names::{LookupError, Named, Names, Purpose, Status},
    replica::{Changed, Doc, Replica, Watch},
    schema::Entity as _,
};
use uuid::Uuid;

use crate::names::NAME_RETENTION_MILLIS;

/// The index of a server's spaces.
#[derive(Debug)]
pub(crate) struct Index {
    watch: Watch,
    spaces: BTreeMap<Uuid, Entry>,
    owners: BTreeMap<Id<User>, Owned>,
    shared: BTreeMap<Id<User>, BTreeSet<Uuid>>,
    stored: HashMap<String, BTreeSet<Uuid>>,
    homes: BTreeMap<ServerId, BTreeMap<Id<Template>, u64>>,
    /// Deleted spaces whose content this server never had, with the time of deletion. They may have
    /// had any name.
    nameless: BTreeMap<Uuid, Timestamp>,
    /// Deleted spaces that continue under another id. They do not make their name ambiguous.
    undeleted: BTreeSet<Uuid>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    owner: Id<User>,
    name: String,
    shares: BTreeSet<Id<User>>,
    alt_names: BTreeSet<String>,
    home: ServerId,
    template: Id<Template>,
    /// When this server learned that it was deleted, if it was.
    deleted_at: Option<Timestamp>,
}

impl Entry {
    fn new(space: &Doc<Space>, deleted_at: Option<Timestamp>) -> Self {
        Self {
            owner: space.owner(),
            name: space.name.clone(),
            shares: space.shared_with().collect(),
            alt_names: space.alt_names.keys().cloned().collect(),
            home: space.placement.server,
            template: space.template,
            deleted_at,
        }
    }
}

#[derive(Debug, Default)]
struct Owned {
    spaces: BTreeSet<Uuid>,
    /// The display names of the spaces, and how long they are valid. `None` after a change.
    names: Option<(Arc<Names<()>>, Timestamp)>,
}

impl Index {
    /// Builds the index from the current state of a replica.
    pub(crate) fn new(replica: &Replica) -> Self {
        let mut index = Self {
            watch: replica.watch(&[Space::KIND]),
            spaces: BTreeMap::new(),
            owners: BTreeMap::new(),
            shared: BTreeMap::new(),
            stored: HashMap::new(),
            homes: BTreeMap::new(),
            nameless: BTreeMap::new(),
            undeleted: BTreeSet::new(),
        };
        for space in replica.list::<Space>().iter().chain(&replica.all_deleted()) {
            index.refresh(replica, space.id());
        }
        for tombstone in replica.tombstones(Space::KIND) {
            index.refresh(replica, Id::from_uuid(tombstone.doc.uuid));
        }
        index
    }

    /// Applies the changes since the last call.
    pub(crate) fn catch_up(&mut self, replica: &Replica) {
        while let Some(changed) = self.watch.try_next() {
            if let Changed::Document(doc) = changed {
                self.refresh(replica, Id::from_uuid(doc.uuid));
            }
        }
    }

    /// Returns the live spaces that a user owns or that are shared with the user.
    pub(crate) fn of(&self, user: Id<User>) -> BTreeSet<Uuid> {
        let owned = self.owners.get(&user).map(|owned| owned.spaces.clone()).unwrap_or_default();
        let shared = self.shared.get(&user).cloned().unwrap_or_default();
        let mut all = &owned | &shared;
        all.retain(|id| self.spaces.get(id).is_some_and(|entry| entry.deleted_at.is_none()));
        all
    }

    /// Returns how many live spaces of each template a home has.
    pub(crate) fn templates_on(&self, home: ServerId) -> BTreeMap<Id<Template>, u64> {
        self.homes.get(&home).cloned().unwrap_or_default()
    }

    /// Returns the display name of a live space.
    pub(crate) fn name(&mut self, id: Uuid) -> Option<String> {
        let owner = self.spaces.get(&id)?.owner;
        self.names(owner).of(id).map(str::to_owned)
    }

    /// Returns whether a space of this owner, other than `except`, has this name.
    pub(crate) fn is_taken(&mut self, owner: Id<User>, name: &str, except: Option<Uuid>) -> bool {
        let named = self.names(owner).find(&(), name, Purpose::Reading);
        let owned = self.owners.get(&owner).into_iter().flat_map(|owned| &owned.spaces);
        let mut others = owned.filter(|id| Some(**id) != except);
        let alternative = others.any(|id| {
            let entry = self.spaces.get(id).filter(|entry| entry.deleted_at.is_none());
            entry.is_some_and(|entry| entry.alt_names.contains(name))
        });
        alternative || named.is_ok_and(|id| Some(id) != except)
    }

    /// Returns the spaces with this stored name, of all owners.
    pub(crate) fn stored_as(&self, name: &str) -> BTreeSet<Uuid> {
        self.stored.get(name).cloned().unwrap_or_default()
    }

    /// Returns the space of this owner that a name refers to.
    pub(crate) fn find(
        &mut self,
        owner: Id<User>,
        name: &str,
        purpose: Purpose,
    ) -> Result<Uuid, LookupError> {
        self.names(owner).find(&(), name, purpose)
    }

    /// Returns the space that a name refers to, among those of all owners that `may_see` accepts.
    pub(crate) fn find_among(
        &self,
        name: &str,
        purpose: Purpose,
        may_see: impl Fn(Uuid) -> bool,
    ) -> Result<Uuid, LookupError> {
        let stem = name.rsplit_once('-').map(|(stem, _)| stem);
        let ids = [Some(name), stem].into_iter().flatten();
        let ids = ids.filter_map(|name| self.stored.get(name)).flatten();
        let owners: BTreeSet<_> =
            ids.filter_map(|id| self.spaces.get(id)).map(|entry| entry.owner).collect();
        let owned = owners.iter().filter_map(|owner| self.owners.get(owner));
        let ids = owned.flat_map(|owned| &owned.spaces).filter(|id| may_see(**id));
        let candidates = ids.filter_map(|id| self.named(*id).map(|entry| (id, entry)));
        let candidates = candidates.map(|(id, entry)| Named {
            id: *id,
            scope: entry.owner,
            name: entry.name.clone(),
            status: status(entry),
        });
        Names::new(candidates).find_anywhere(name, purpose)
    }

    fn names(&mut self, owner: Id<User>) -> Arc<Names<()>> {
        let now = Timestamp::now();
        let cached = self.owners.get(&owner).and_then(|owned| owned.names.as_ref());
        if let Some((names, _)) = cached.filter(|(_, until)| now < *until) {
            return Arc::clone(names);
        }
        let ids = self.owners.get(&owner).map(|owned| owned.spaces.clone()).unwrap_or_default();
        let mut until = Timestamp(i64::MAX);
        let mut named = Vec::new();
        for id in ids {
            let Some(entry) = self.named(id) else { continue };
            if let Some(deleted_at) = entry.deleted_at {
                until = until.min(Timestamp(deleted_at.0.saturating_add(NAME_RETENTION_MILLIS)));
            }
            named.push(Named { id, scope: (), name: entry.name.clone(), status: status(entry) });
        }
        let names = Arc::new(Names::new(named));
        if let Some(owned) = self.owners.get_mut(&owner) {
            owned.names = Some((Arc::clone(&names), until));
        }
        names
    }

    /// Returns a space that is live, or whose deletion is so recent that its name is remembered.
    fn named(&self, id: Uuid) -> Option<&Entry> {
        let since = Timestamp::now().0.saturating_sub(NAME_RETENTION_MILLIS);
        self.spaces
            .get(&id)
            .filter(|_| !self.undeleted.contains(&id))
            .filter(|entry| entry.deleted_at.is_none_or(|deleted_at| deleted_at.0 >= since))
    }

    /// Returns `id`, or an error if recently deleted spaces with unknown names exist: `name` may
    /// have referred to one of them. The user must then identify the space by its id.
    pub(crate) fn rule_out_nameless(&self, name: &str, id: Uuid) -> Result<Uuid, LookupError> {
        let since = Timestamp::now().0.saturating_sub(NAME_RETENTION_MILLIS);
        let nameless = self.nameless.iter().filter(|(_, deleted_at)| deleted_at.0 >= since);
        let mut ids: Vec<_> = nameless.map(|(id, _)| *id).take(8).collect();
        if ids.is_empty() {
            return Ok(id);
        }
        ids.push(id);
        Err(LookupError::Ambiguous { name: name.to_owned(), ids })
    }

    fn refresh(&mut self, replica: &Replica, id: Id<Space>) {
        // By this server's clock: that of the server which deleted it may be hours off.
        let learned = || replica.deletion_learned(id).unwrap_or_default();
        let deleted_at = replica.tombstone(id).map(|_| learned());
        let space = replica.get(id).or_else(|| replica.deleted(id));
        self.undeleted.extend(space.as_ref().and_then(Doc::predecessor).map(Id::uuid));
        let entry = space.map(|space| Entry::new(&space, deleted_at));
        // Most edits change nothing here. The display names of the owner's spaces then stay cached.
        if entry.is_some() && self.spaces.get(&id.uuid()) == entry.as_ref() {
            return;
        }
        self.remove(id.uuid());
        if let Some(entry) = entry {
            self.nameless.remove(&id.uuid());
            self.insert(id.uuid(), entry);
        } else if let Some(deleted_at) = deleted_at {
            let since = Timestamp::now().0.saturating_sub(NAME_RETENTION_MILLIS);
            self.nameless.retain(|_, deleted_at| deleted_at.0 >= since);
            if deleted_at.0 >= since {
                self.nameless.insert(id.uuid(), deleted_at);
            }
        }
    }

    fn insert(&mut self, id: Uuid, entry: Entry) {
        let owned = self.owners.entry(entry.owner).or_default();
        owned.spaces.insert(id);
        owned.names = None;
        for user in &entry.shares {
            self.shared.entry(*user).or_default().insert(id);
        }
        self.stored.entry(entry.name.clone()).or_default().insert(id);
        if entry.deleted_at.is_none() {
            *self.homes.entry(entry.home).or_default().entry(entry.template).or_default() += 1;
        }
        self.spaces.insert(id, entry);
    }

    fn remove(&mut self, id: Uuid) {
        let Some(entry) = self.spaces.remove(&id) else { return };
        if let Some(owned) = self.owners.get_mut(&entry.owner) {
            owned.spaces.remove(&id);
            owned.names = None;
        }
        for user in &entry.shares {
            if let Some(shared) = self.shared.get_mut(user) {
                shared.remove(&id);
            }
        }
        if let Some(stored) = self.stored.get_mut(&entry.name) {
            stored.remove(&id);
            if stored.is_empty() {
                self.stored.remove(&entry.name);
            }
        }
        if entry.deleted_at.is_none()
            && let Some(placed) =
                self.homes.get_mut(&entry.home).and_then(|home| home.get_mut(&entry.template))
        {
            *placed = placed.saturating_sub(1);
        }
    }
}

fn status(entry: &Entry) -> Status {
    if entry.deleted_at.is_some() { Status::RecentlyDeleted } else { Status::Live }
}
