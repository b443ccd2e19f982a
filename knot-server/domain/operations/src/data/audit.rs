//! Lists what a server changed on its own behalf, and reverts changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    path::Path,
};

use knot_core::{
    doc::history::{Change as Written, History},
    id::{Author, ChangeHash, DocId, Id, ServerId},
    model::Server,
    replica::{ChangeKind, HistoryError, Replica, ServerChange},
    sync::DocHeads,
    wire, with_causes,
};
use knot_server_rules::undo::{self, Extent};

use crate::control::{Change, Changes, Reverted};

/// Number of changes that are listed.
const MAX_CHANGES: usize = 200;
/// Number of fields that are listed of each change.
const MAX_FIELDS: usize = 8;
/// Number of characters shown of a name or field.
const MAX_TEXT_LEN: usize = 60;
/// Number of unreadable documents that are listed.
const MAX_UNREAD: usize = 100;
/// Minimum number of hex digits that identify a change.
const MIN_HASH_DIGITS: usize = 8;
/// Number of changes read from a history at a time.
const PAGE_SIZE: usize = 256;

/// Returns the changes that a server made on its own behalf. `server` is a name or id, and may be
/// that of a removed server.
///
/// # Errors
/// No server has this name or several have, or the database is closing.
pub(super) async fn changes(replica: &Replica, server: &str) -> Result<Changes, String> {
    let server = find(replica, server)?;
    let made = replica
        .changes_by_server(server, MAX_CHANGES)
        .await
        .map_err(|error| with_causes(&error))?;
    let unread = made.unread.iter().take(MAX_UNREAD).map(DocId::to_string).collect();
    let newest = made.newest.into_iter().map(listed).collect();
    Ok(Changes { server, newest, more: made.more, unread })
}

/// Returns a document to its state before a change: the state that the author of the change saw.
/// It restores no access, and lowers no term.
///
/// # Errors
/// There is no such document or change, or the document could not be written.
pub(super) async fn revert(
    replica: &Replica,
    doc: &str,
    before: &str,
    author: Author,
) -> Result<Reverted, String> {
    let doc: DocId = doc.parse().map_err(|error| with_causes(&error))?;
    let history = history(replica, doc).await?;
    let held = Held::read(&history);
    let change = held.find(doc, before)?;
    let parents = held.parents(change);
    let others = history.len().saturating_sub(held.count_up_to(&parents) + 1);
    let then = replica.view_at(doc, &parents).await.map_err(|error| with_causes(&error))?.fields;
    let writes = move |now: &_| undo::writes(doc.kind, now, &then, Extent::Document);
    let heads = replica.put_fields(doc, author, writes).await;
    let heads = heads.map_err(|error| with_causes(&error))?;
    let change = change.to_string();
    if heads.iter().all(|head| held.0.contains_key(head)) {
        return Ok(Reverted { change, fields: Vec::new(), others: 0 });
    }
    tracing::info!(%doc, change, "change reverted");
    let newest = self::history(replica, doc).await?.page(None, PAGE_SIZE).unwrap_or_default();
    let own = |one: &Written| heads.contains(&one.hash) && one.author == Some(author);
    let written = newest.into_iter().find(own);
    let fields = written.into_iter().flat_map(|written| written.fields);
    Ok(Reverted { change, fields: fields.map(|(field, _)| printable(&field)).collect(), others })
}

/// Reads a file with the heads of documents.
pub(super) fn read_heads(path: &Path) -> Result<BTreeMap<DocId, Vec<ChangeHash>>, String> {
    let failed = |error: &dyn Display| format!("cannot read {}: {error}", path.display());
    let bytes = std::fs::read(path).map_err(|error| failed(&error))?;
    let list: Vec<DocHeads> = wire::decode(&bytes).map_err(|error| failed(&error))?;
    Ok(list.into_iter().map(|DocHeads { doc, heads }| (doc, heads)).collect())
}

fn find(replica: &Replica, name: &str) -> Result<ServerId, String> {
    let (living, dead) = (replica.list::<Server>(), replica.all_deleted::<Server>());
    let named = living.iter().chain(&dead);
    let named = named.filter(|server| server.name == name || server.id().to_string() == name);
    let ids: BTreeSet<_> = named.map(|server| server.id()).collect();
    let mut ids = ids.into_iter();
    match (ids.next(), ids.next(), name.parse::<Id<Server>>()) {
        (Some(id), None, _) => Ok(ServerId(id.uuid())),
        // The document's retention has ended, but the server's changes remain.
        (None, _, Ok(id)) if replica.tombstone(id).is_some() => Ok(ServerId(id.uuid())),
        (Some(_), Some(_), _) => {
            Err(format!("several servers have or had the name `{name}`: use the id"))
        }
        _ => Err(format!("no server has or had the name `{name}`, as far as this server knows")),
    }
}

fn listed(made: ServerChange) -> Change {
    let (hash, fields) = match made.kind {
        ChangeKind::Changed { hash, fields } => (Some(hash.to_string()), fields),
        ChangeKind::Deleted => (None, Vec::new()),
    };
    Change {
        time: made.time.to_string(),
        doc: made.doc.to_string(),
        name: made.name.as_deref().map(printable),
        hash,
        more_fields: fields.len().saturating_sub(MAX_FIELDS),
        fields: fields.iter().take(MAX_FIELDS).map(|field| printable(field)).collect(),
    }
}

/// Makes a string that somebody else wrote safe to print on a terminal, and shortens it.
fn printable(text: &str) -> String {
    text.chars().take(MAX_TEXT_LEN).collect::<String>().escape_debug().to_string()
}

async fn history(replica: &Replica, doc: DocId) -> Result<History, String> {
    replica.history(doc).await.map_err(|error: HistoryError| with_causes(&error))
}

/// The changes of a document that this server holds, with their parents.
struct Held(BTreeMap<ChangeHash, Vec<ChangeHash>>);

impl Held {
    fn read(history: &History) -> Self {
        let (mut held, mut last) = (BTreeMap::new(), None);
        // This cannot fail: each page starts after a change of the previous page, which is held.
        while let Ok(page) = history.page(last, PAGE_SIZE)
            && let Some(end) = page.last()
        {
            last = Some(end.hash);
            held.extend(page.into_iter().map(|Written { hash, parents, .. }| (hash, parents)));
        }
        Self(held)
    }

    /// Returns the change whose hash starts with `digits`.
    fn find(&self, doc: DocId, digits: &str) -> Result<ChangeHash, String> {
        let digits = digits.to_ascii_lowercase();
        if digits.len() < MIN_HASH_DIGITS || !digits.bytes().all(|digit| digit.is_ascii_hexdigit())
        {
            return Err(format!(
                "invalid change `{digits}`: expected its first {MIN_HASH_DIGITS} or more hex digits"
            ));
        }
        let mut named = self.0.keys().filter(|hash| hash.to_string().starts_with(&digits));
        match (named.next(), named.next()) {
            (Some(hash), None) => Ok(*hash),
            (Some(_), Some(_)) => {
                Err(format!("several changes of {doc} start with {digits}: add more digits"))
            }
            (None, _) => Err(format!("this server does not hold a change {digits} of {doc}")),
        }
    }

    fn parents(&self, change: ChangeHash) -> Vec<ChangeHash> {
        self.0.get(&change).cloned().unwrap_or_default()
    }

    /// Returns the number of changes up to and including these heads.
    fn count_up_to(&self, heads: &[ChangeHash]) -> usize {
        let (mut seen, mut next) = (BTreeSet::new(), heads.to_vec());
        while let Some(hash) = next.pop() {
            if seen.insert(hash) {
                next.extend(self.parents(hash));
            }
        }
        seen.len()
    }
}
