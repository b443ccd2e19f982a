//! Notes about the request that a task handles: who sent it, and what it touches. Code that learns of
//! it calls [`note`]; the middleware that writes the log reads the result.

use std::sync::Arc;

use knot_api::{ActivityEntry, ActivityObject};
use knot_core::{
    id::{DocId, Id},
    model::{Space, Token, User},
    replica::{CausalityToken, Replica},
};
use parking_lot::Mutex;

tokio::task_local! {
    static NOTES: Arc<Mutex<Notes>>;
}

/// What is known about a request.
#[derive(Clone, Debug, Default)]
pub struct Notes {
    /// The user, if the request has a valid credential.
    pub user: Option<ActivityObject>,
    /// The kind of credential.
    pub credential: &'static str,
    /// The credential, if it is a confined token.
    pub token: Option<ActivityObject>,
    /// The documents that the response shows. That includes those that the request has changed.
    pub shown: CausalityToken,
    /// The space of another user that the request enters.
    pub entered: Option<ActivityObject>,
    /// What else the request concerns, which neither its path nor its response names.
    pub about: Vec<ActivityObject>,
    /// The documents that the request has changed.
    pub written: CausalityToken,
}

/// Adds to the notes about the current request. Does nothing in tasks that handle none.
pub fn note(write: impl FnOnce(&mut Notes)) {
    let _ = NOTES.try_with(|notes| write(&mut notes.lock()));
}

/// Runs a future that handles a request.
pub async fn with_notes<T>(notes: Arc<Mutex<Notes>>, work: impl Future<Output = T>) -> T {
    NOTES.scope(notes, work).await
}

/// Notes which user sent the current request.
pub fn note_user(id: Id<User>, name: &str, credential: &'static str) {
    note(|notes| {
        notes.user = Some(object("user", id.to_string(), name));
        notes.credential = credential;
    });
}

/// Notes which confined token sent the current request.
pub fn note_token(id: Id<Token>, name: &str) {
    note(|notes| notes.token = Some(object("confined-token", id.to_string(), name)));
}

/// Returns whether the current request has shown a valid credential.
pub fn is_identified() -> bool {
    NOTES.try_with(|notes| notes.lock().user.is_some()).unwrap_or(false)
}

/// Notes that the current request enters a space of another user.
pub fn note_entry(id: Id<Space>, name: &str) {
    note(|notes| notes.entered = Some(object("space", id.to_string(), name)));
}

/// Notes a document that the current request concerns. `kind` is its placeholder in the phrase of the action.
pub fn note_document(replica: &Replica, kind: &str, doc: impl Into<DocId>) {
    let about = document(replica, kind, doc.into());
    note(|notes| notes.about.push(about));
}

/// Like [`note_document`], for something that only has a name, such as a port.
pub fn note_name(kind: &str, name: &str) {
    note(|notes| notes.about.push(object(kind, String::new(), name)));
}

/// Returns a document as an object, with its current name.
pub fn document(replica: &Replica, kind: &str, doc: DocId) -> ActivityObject {
    object(kind, doc.uuid.to_string(), &replica.name_of(doc).unwrap_or_default())
}

/// Adds the owner of the space that an entry is about, unless the owner sent the request. Spaces of
/// different users can have the same name.
pub fn add_owner(replica: &Replica, entry: &mut ActivityEntry) {
    let space = entry.objects.iter().find(|object| object.kind == "space");
    let id = space.and_then(|space| space.id.parse::<Id<Space>>().ok());
    let Some(space) = id.and_then(|id| replica.get(id).or_else(|| replica.deleted(id))) else {
        return;
    };
    add_user(replica, entry, space.owner());
}

/// Adds a user to the objects of an entry, unless the entry names the user.
pub(super) fn add_user(replica: &Replica, entry: &mut ActivityEntry, owner: Id<User>) {
    let id = owner.to_string();
    if entry.user.iter().chain(&entry.objects).all(|object| object.id != id) {
        let name = replica.name_of(owner.into()).unwrap_or_default();
        entry.objects.push(object("user", id, &name));
    }
}

/// Returns an object without changes.
pub fn object(kind: &str, id: String, name: &str) -> ActivityObject {
    let (kind, name) = (kind.to_owned(), name.to_owned());
    ActivityObject { kind, id, name, ..ActivityObject::default() }
}
