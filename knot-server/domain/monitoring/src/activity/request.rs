//! The entries of requests.
//!
//! The commit of a request's change contains a [`Memo`] about the request. If the entry says nothing
//! that the memo lacks, the response leaves without waiting for the disk again. After a crash, the
//! next start writes the entries that are missing.
//!
//! The entries of up to a second are written together.
//!
//! Without a memo, an entry can be missing if the server is killed before it responds. The history of the object
//! still shows the change.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
};

use knot_api::{
    ActivityEntry, ActivityObject, ActivityOutcome,
    routes::{self, ActionKind},
};
use knot_core::{
    id::{ChangeHash, DocId, Id},
    model::{Space, User, Volume},
    replica::{CausalityToken, Memo, Replica, StoredMemo},
    schema::{Entity as _, Scalar},
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{
    Error, Log,
    entry::Body,
    notes::{self, Notes, add_owner},
};

/// Maximum number of objects in an entry, without the owner of a space and the confined token.
const MAX_OBJECTS: usize = 8;

/// What is known about a request before it runs.
#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    /// The name of the action, such as `start-space`.
    pub action: String,
    /// Whether the request may change something.
    pub writes: bool,
    /// The names and values in the path.
    pub parameters: Vec<(String, String)>,
    /// The client's IP address.
    pub address: String,
    /// The request's id.
    pub id: String,
}

/// The content of a memo: the request, its user, the kind of credential, and the confined token if there is one.
#[derive(Deserialize)]
struct Described(Request, ActivityObject, String, #[serde(default)] Option<ActivityObject>);

/// Returns whether an action is one of users who have no credential yet.
fn is_sign_in(action: &str) -> bool {
    routes::action(action).is_some_and(|action| action.kind == ActionKind::SignIn)
}

impl Request {
    /// Returns the memo for the request's writes. Sign-ins get none, since they may be refused after
    /// a write.
    pub fn memo(self: Arc<Self>, notes: Arc<Mutex<Notes>>) -> Memo {
        Memo::new(move || {
            let notes = notes.lock();
            let user = notes.user.as_ref().filter(|_| !is_sign_in(&self.action))?;
            let json = match &notes.token {
                Some(token) => serde_json::to_vec(&(&*self, user, notes.credential, token)),
                None => serde_json::to_vec(&(&*self, user, notes.credential)),
            };
            json.ok().map(Into::into)
        })
    }

    /// Returns the entry for the request, once it has ended.
    pub fn entry(
        &self,
        replica: &Replica,
        notes: Notes,
        outcome: ActivityOutcome,
    ) -> ActivityEntry {
        self.entry_in(replica, notes, outcome, &Past::default())
    }

    fn entry_in(
        &self,
        replica: &Replica,
        notes: Notes,
        outcome: ActivityOutcome,
        past: &Past,
    ) -> ActivityEntry {
        let Notes { mut user, credential, token, shown, entered, about, written } = notes;
        let signs_in = is_sign_in(&self.action);
        let object = |(doc, heads)| {
            let now = object(replica, doc, heads, self.writes && !signs_in);
            ActivityObject { name: past.names.get(&doc).cloned().unwrap_or(now.name), ..now }
        };
        let is_named = |object: &ActivityObject| {
            self.parameters.iter().any(|(_, value)| object.id == *value || object.name == *value)
        };
        // An interrupted request has no response.
        let shown = if shown.entries().next().is_none() && !signs_in { &written } else { &shown };
        // The response to a write can also show what others have changed.
        let shows_others = self.writes && !signs_in && shown.entries().nth(1).is_some();
        let own = shown.entries().filter_map(|(doc, heads)| {
            let object = object((doc, heads));
            let is_written = written.entries().any(|(other, _)| other == doc);
            (!shows_others || is_written || is_named(&object)).then_some(object)
        });
        let mut objects: Vec<_> = own.chain(entered).chain(about).collect();
        if user.is_none() && signs_in {
            user = objects.iter().find(|object| object.kind == User::KIND.as_str()).cloned();
        }
        for (kind, value) in &self.parameters {
            // Objects of different kinds may have the same name, such as a user and a group.
            let is_same =
                |object: &&mut ActivityObject| object.kind == *kind || object.id == *value;
            match objects.iter_mut().find(is_same) {
                Some(same) if same.name.is_empty() && same.id != *value => {
                    same.name.clone_from(value)
                }
                Some(_) => {}
                None => objects.push(named(replica, kind, value)),
            }
        }
        objects.extend(space_of_volume(replica, &objects));
        // The response can show more documents than an entry has objects.
        objects.sort_by_key(|object| !is_named(object));
        objects.truncate(MAX_OBJECTS);
        objects.extend(token);
        let mut entry = ActivityEntry {
            action: self.action.clone(),
            outcome,
            user,
            credential: credential.to_owned(),
            objects,
            address: self.address.clone(),
            request: self.id.clone(),
            ..ActivityEntry::default()
        };
        match past.owner {
            Some(owner) => notes::add_user(replica, &mut entry, owner),
            None => add_owner(replica, &mut entry),
        }
        entry
    }
}

/// The parts of an entry that may have changed since its request.
#[derive(Default)]
struct Past {
    names: BTreeMap<DocId, String>,
    /// The owner of the first space.
    owner: Option<Id<User>>,
}

impl Past {
    /// Reads the documents as these writes have left them. A deleted one has not changed since.
    async fn after(replica: &Replica, writes: &CausalityToken) -> Self {
        let mut past = Self::default();
        for (doc, heads) in writes.entries().take(MAX_OBJECTS) {
            let Ok(view) = replica.view_at(doc, heads).await else { continue };
            if let Some(Scalar::Text(name)) = view.fields.get("name") {
                past.names.insert(doc, name.clone());
            }
            if doc.kind == Space::KIND {
                past.owner.get_or_insert_with(|| Space::read(&view.fields).owner());
            }
        }
        past
    }
}

impl Log {
    /// Like [`Log::record`], for a request that ran with a memo. Returns once the entry can no longer
    /// be lost.
    pub async fn record_with(&self, entry: ActivityEntry, notes: &Notes, memo: Memo) {
        let Some(StoredMemo { time, writes, .. }) = memo.stored() else {
            return self.record(entry).await;
        };
        let is_written = |(doc, _)| writes.entries().any(|(written, _)| written == doc);
        let is_rebuildable = entry.outcome == ActivityOutcome::Done
            && notes.entered.is_none()
            && notes.about.is_empty()
            && notes.shown.entries().all(is_written);
        // By its time, a start recognises that the memo has an entry.
        self.defer(Body::new(time, &self.as_own(entry)), memo).await;
        if !is_rebuildable {
            self.flush_unless_stalled().await;
        }
    }

    /// Queues the entries that earlier runs have left only as memos.
    pub async fn recover(&self, replica: &Replica) -> Result<(), Error> {
        let mut written = BTreeMap::new();
        for memo in replica.take_memos() {
            let Some(StoredMemo { time, text, writes, .. }) = memo.stored() else { continue };
            let Ok(Described(request, user, credential, token)) =
                serde_json::from_slice::<Described>(&text)
            else {
                tracing::error!(%time, "cannot read the memo about a request, so it has no entry");
                continue;
            };
            let written = match written.entry(time) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unknown) => unknown.insert(self.0.store.lock().at(time)?),
            };
            let is_same = |other: &ActivityEntry| {
                other.server.id == self.0.server.id && other.request == request.id
            };
            // A proxy can give several requests the same id.
            if let Some(index) = written.iter().position(is_same) {
                written.swap_remove(index);
                continue;
            }
            let past = Past::after(replica, &writes).await;
            let notes = Notes { user: Some(user), token, written: writes, ..Notes::default() };
            let entry = request.entry_in(replica, notes, ActivityOutcome::Done, &past);
            let entry = self.as_own(ActivityEntry { credential, ..entry });
            self.queue(Body::new(time, &entry), Some(memo));
        }
        Ok(())
    }
}

fn object(replica: &Replica, doc: DocId, heads: &[ChangeHash], changed: bool) -> ActivityObject {
    let change = heads.first().filter(|head| changed && **head != ChangeHash::TOMBSTONE);
    ActivityObject {
        kind: doc.kind.to_string(),
        id: doc.uuid.to_string(),
        name: replica.name_of(doc).unwrap_or_default(),
        change: change.map(ChangeHash::to_string),
        fields: Vec::new(),
    }
}

/// Returns the space of the volume among some objects, unless they name one. Volumes of different spaces share names.
fn space_of_volume(replica: &Replica, objects: &[ActivityObject]) -> Option<ActivityObject> {
    let of_kind = |kind: &str| objects.iter().find(|object| object.kind == kind);
    let id =
        of_kind("volume").filter(|_| of_kind("space").is_none())?.id.parse::<Id<Volume>>().ok()?;
    let space = replica.get(id).or_else(|| replica.deleted(id))?.space;
    (!space.uuid().is_nil()).then(|| notes::document(replica, "space", space.into()))
}

/// Returns the object that a part of the path refers to, which can be its name or id.
fn named(replica: &Replica, kind: &str, value: &str) -> ActivityObject {
    let doc = format!("{kind}/{value}").parse::<DocId>().ok();
    match doc.and_then(|doc| Some((doc.uuid.to_string(), replica.name_of(doc)?))) {
        Some((id, name)) => notes::object(kind, id, &name),
        None => notes::object(kind, String::new(), value),
    }
}
