//! Lists everything that one server wrote on its own behalf, for a review after it was compromised.

use super::{HistoryError, Replica};
use crate::{
    clock::Timestamp,
    doc::history::{Change, History},
    id::{Author, ChangeHash, DocId, ServerId},
    schema::Scalar,
};

/// The number of changes of a document to read at a time.
const PAGE_LEN: usize = 256;

/// The changes and deletions by one server; see [`Replica::changes_by_server`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerChanges {
    /// The newest changes, newest first by the clocks of the servers that made them.
    pub newest: Vec<ServerChange>,
    /// The number of older changes that were left out.
    pub more: usize,
    /// Documents whose history could not be read.
    pub unread: Vec<DocId>,
}

/// A change or deletion by a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerChange {
    /// The document.
    pub doc: DocId,
    /// The current value of the document's `name` field, if it has one.
    pub name: Option<String>,
    /// The time of the change, by that server's clock.
    pub time: Timestamp,
    /// The kind of change.
    pub kind: ChangeKind,
}

/// The kind of a change to a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// Fields were written.
    Changed {
        /// The hash of the change.
        hash: ChangeHash,
        /// The keys of the fields. Values are left out, since they may be secrets.
        fields: Vec<String>,
    },
    /// The document was deleted.
    Deleted,
}

impl Replica {
    /// Returns what a server wrote on its own behalf: its deletions, and its changes to all
    /// documents whose content is still readable. Returns at most the `limit` newest.
    /// Changes that users made through that server carry the users' names, and are left out.
    ///
    /// Reads one document at a time, which takes some milliseconds for a long history. Documents
    /// that cannot be read are listed in [`ServerChanges::unread`].
    ///
    /// # Errors
    /// Fails if the replica has been stopped.
    pub async fn changes_by_server(
        &self,
        server: ServerId,
        limit: usize,
    ) -> Result<ServerChanges, HistoryError> {
        let (documents, deletions) = self.shown.read(|index| {
            let documents = index.documents.keys().chain(index.deleted.keys());
            let documents: Vec<_> = documents.copied().collect();
            let deletions = index.tombstones.values();
            let deletions = deletions.map(|tombstone| {
                (
                    tombstone.doc,
                    Some(tombstone.deleted_by),
                    tombstone.deleted_at,
                    ChangeKind::Deleted,
                )
            });
            (documents, changes_by(server, deletions))
        });
        let mut newest = Newest { limit, changes: deletions, more: 0 };
        newest.truncate();
        let mut unread = Vec::new();
        for doc in documents {
            match self.history(doc).await {
                Ok(history) => {
                    let read = move || of_document(&history, doc, server, newest);
                    let read = tokio::task::spawn_blocking(read).await;
                    newest = read.map_err(|_| HistoryError::Stopped)?;
                }
                // The document was purged in the meantime.
                Err(HistoryError::Unknown(_)) => {}
                Err(HistoryError::Stopped) => return Err(HistoryError::Stopped),
                Err(error) => {
                    tracing::warn!(%doc, %error, "cannot read a document's history");
                    unread.push(doc);
                }
            }
        }
        let named =
            |(doc, time, what)| ServerChange { doc, name: self.name_of(doc), time, kind: what };
        let changes = newest.changes.into_iter().map(named).collect();
        Ok(ServerChanges { newest: changes, more: newest.more, unread })
    }

    /// Returns the `name` field of a document, if it has one. The document may be deleted.
    pub fn name_of(&self, doc: DocId) -> Option<String> {
        self.shown.read(|index| {
            let entry = index.documents.get(&doc);
            let entry = entry.or_else(|| index.deleted.get(&doc).map(|(entry, _)| entry));
            let view = entry?.view.to_arc();
            match view.fields.get("name")? {
                Scalar::Text(name) if !name.is_empty() => Some(name.clone()),
                _ => None,
            }
        })
    }
}

/// The newest changes found so far, and the number left out.
struct Newest {
    limit: usize,
    changes: Vec<(DocId, Timestamp, ChangeKind)>,
    more: usize,
}

impl Newest {
    fn truncate(&mut self) {
        self.more += self.changes.len().saturating_sub(self.limit);
        self.changes.truncate(self.limit);
    }

    fn add(&mut self, doc: DocId, server: ServerId, changes: Vec<Change>) {
        let by = Some(Author::Server(server));
        let new = changes.into_iter().filter(|change| change.author == by).map(|change| {
            let fields = change.fields.into_iter().map(|(key, _)| key).collect();
            (doc, by, change.time, ChangeKind::Changed { hash: change.hash, fields })
        });
        let newest = std::mem::take(&mut self.changes);
        let newest = newest.into_iter().map(|(doc, time, what)| (doc, by, time, what));
        self.changes = changes_by(server, newest.chain(new));
        self.truncate();
    }
}

fn of_document(history: &History, doc: DocId, server: ServerId, mut newest: Newest) -> Newest {
    let mut last = None;
    // Each page starts after the last change of the previous one, which is held.
    while let Ok(page) = history.page(last, PAGE_LEN)
        && let Some(end) = page.last()
    {
        last = Some(end.hash);
        newest.add(doc, server, page);
    }
    newest
}

/// Filters changes to those that a server made on its own, and sorts them newest first.
///
/// An operator reviews these changes after a server was compromised, and reverts the wrong ones.
/// Changes with equal times keep their order.
fn changes_by<T>(
    server: ServerId,
    changes: impl IntoIterator<Item = (DocId, Option<Author>, Timestamp, T)>,
) -> Vec<(DocId, Timestamp, T)> {
    let mut changes: Vec<_> = changes
        .into_iter()
        .filter(|(_, author, ..)| *author == Some(Author::Server(server)))
        .map(|(doc, _, time, change)| (doc, time, change))
        .collect();
    changes.sort_by_key(|(_, time, _)| std::cmp::Reverse(*time));
    changes
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::id::Kind;

    #[test]
    fn changes_by_a_server_are_listed_newest_first() {
        let [compromised, other] = [1, 2].map(|n| ServerId(Uuid::from_u128(n)));
        let doc = |n| DocId { kind: Kind::new("thing"), uuid: Uuid::from_u128(n) };
        let changes = [
            (doc(1), Some(Author::Server(compromised)), Timestamp(5), "first"),
            (doc(1), Some(Author::Server(other)), Timestamp(6), "another server's"),
            (doc(2), Some(Author::User(compromised.0)), Timestamp(7), "a user's"),
            (doc(2), None, Timestamp(8), "nobody's"),
            (doc(3), Some(Author::Server(compromised)), Timestamp(9), "last"),
        ];
        let listed = changes_by(compromised, changes);
        assert_eq!(listed, [(doc(3), Timestamp(9), "last"), (doc(1), Timestamp(5), "first")]);
    }
}
