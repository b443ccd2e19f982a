//! Updates the view of a document in time that depends on the change, not on the document.
//!
//! Readers must see the old view until the commit, so an update needs a second copy. For documents
//! in use, a member or an observer keeps the previous view as a *spare*, and brings that up to date
//! instead of copying the current one.

use std::{collections::BTreeMap, mem, sync::Arc};

use super::index::Entry;
use crate::{
    doc::{Document, Touched},
    id::{ChangeHash, DocId},
    schema::{ChangedKeys, Schema, View},
};

/// The maximum number of spares.
const MAX_SPARES: usize = 1_024;
/// Only a view with this many keys displaces another spare. Copying a smaller one costs little.
const MIN_KEYS: usize = 32;

/// An earlier view of a document.
#[derive(Debug)]
struct Spare {
    view: Arc<View>,
    /// The keys in which it differs from the view at `heads`.
    stale: ChangedKeys,
    /// Compared by address, because two entries with equal heads can have different views.
    heads: Arc<[ChangeHash]>,
}

/// The spares by their documents.
#[derive(Debug, Default)]
pub(super) struct Views(BTreeMap<DocId, Spare>);

impl Views {
    /// Returns the entry of a document after a change. `before` is its entry right before the
    /// change.
    pub(super) fn next(
        &mut self,
        doc: DocId,
        before: Option<Entry>,
        document: &Document,
        touched: Touched,
        schema: &Schema,
    ) -> Entry {
        let entry = |view| Entry::new(doc.kind, schema, document.heads(), view);
        let refresh = |mut view: Arc<View>, keys: &ChangedKeys| {
            let own = Arc::make_mut(&mut view);
            *own = document.refreshed(doc.kind, schema, mem::take(own), keys.iter().map(|k| &**k));
            entry(view)
        };
        let (Some(before), Touched::Keys(keys)) = (before, touched) else {
            self.0.remove(&doc);
            return entry(Arc::new(document.view(doc.kind, schema)));
        };
        let earlier = schema.has_text(doc.kind).then(|| before.before(&keys)).flatten();
        let (heads, view) = (before.heads, before.view.into_arc());
        let mut spare = self.take(doc, &heads);
        spare.iter_mut().for_each(|spare| spare.stale.extend(keys.iter().cloned()));
        // Nobody else has the view if an earlier input of the same batch created it.
        let (next, spare) = if Arc::strong_count(&view) == 1 {
            (refresh(view, &keys), spare.map(|spare| (spare.view, spare.stale)))
        } else {
            let next = match spare {
                Some(spare) => refresh(spare.view, &spare.stale),
                None => refresh(Arc::clone(&view), &keys),
            };
            (next, Some((view, keys)))
        };
        if let Some((view, stale)) = spare {
            self.keep(doc, view, stale, &next);
        }
        next.after(earlier)
    }

    /// Returns a view that equals that of an entry. If the entry has a spare that no reader holds, changing the
    /// result copies nothing.
    #[cfg(feature = "net")]
    pub(super) fn copy(&mut self, doc: DocId, entry: &Entry) -> Arc<View> {
        fn copy_key<T: Clone>(key: &str, from: &BTreeMap<String, T>, to: &mut BTreeMap<String, T>) {
            to.remove(key);
            to.extend(from.get(key).map(|value| (key.to_owned(), value.clone())));
        }
        let current = entry.view.to_arc();
        let Some(mut spare) = self.take(doc, &entry.heads) else { return current };
        let View { fields, conflicts, unapplied } = Arc::make_mut(&mut spare.view);
        for key in &spare.stale {
            copy_key(key, &current.fields, fields);
            copy_key(key, &current.conflicts, conflicts);
        }
        *unapplied = current.unapplied;
        spare.view
    }

    /// Returns the keys in which two entries may differ, if the view of the first is the spare of the second.
    #[cfg(feature = "net")]
    pub(super) fn changed(&self, doc: DocId, from: &Entry, to: &Entry) -> Option<&ChangedKeys> {
        let spare = self.0.get(&doc).filter(|spare| Arc::ptr_eq(&spare.heads, &to.heads))?;
        std::ptr::eq(from.view.plain()?, Arc::as_ptr(&spare.view)).then_some(&spare.stale)
    }

    /// Keeps a view as the spare of an entry, from which it differs only in the `stale` keys.
    pub(super) fn keep(&mut self, doc: DocId, view: Arc<View>, stale: ChangedKeys, of: &Entry) {
        if self.0.len() == MAX_SPARES {
            if view.fields.len() < MIN_KEYS {
                return;
            }
            self.0.pop_first();
        }
        self.0.insert(doc, Spare { view, stale, heads: Arc::clone(&of.heads) });
    }

    /// Removes the spare of a document, and returns it if it belongs to the entry with these heads.
    fn take(&mut self, doc: DocId, heads: &Arc<[ChangeHash]>) -> Option<Spare> {
        self.0.remove(&doc).filter(|spare| Arc::ptr_eq(&spare.heads, heads))
    }

    /// Drops the spare of a document.
    pub(super) fn forget(&mut self, doc: DocId) {
        self.0.remove(&doc);
    }
}

#[cfg(test)]
mod tests;
