//! Records how each commit changes documents. A member derives its observers' patches from these steps.
//!
//! A trail skips no state that a reader can have seen. So whichever state an observer was sent, a step begins there.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;

use super::{Replica, index::Entry};
use crate::{id::DocId, schema::Scalar, sync::observing::Patch};

/// The maximum number of steps that wait for their reader. Each keeps a view in memory.
const MAX_STEPS: usize = 512;

/// The states of a document before and after one commit.
#[derive(Debug)]
pub(crate) struct Step {
    doc: DocId,
    before: Entry,
    after: Entry,
}

impl Step {
    pub(crate) fn to_patch(&self) -> Patch {
        let Self { doc, before, after } = self;
        let (old, new) = (before.view.to_arc(), after.view.to_arc());
        Patch::between(*doc, (&before.heads, &old), (&after.heads, &new))
    }

    /// Returns a lower bound for the encoded size of the resulting document, in bytes.
    pub(crate) fn document_len(&self) -> usize {
        let len = |(key, value): (&String, &Scalar)| match value {
            Scalar::Text(text) => key.len() + text.len(),
            _ => key.len(),
        };
        self.after.view.to_arc().fields.iter().map(len).sum()
    }
}

#[derive(Debug, Default)]
struct Steps {
    /// `None` for a document whose steps have a gap.
    by_document: BTreeMap<DocId, Option<Vec<Step>>>,
    len: usize,
}

impl Steps {
    fn note(&mut self, doc: DocId, before: Option<&Entry>, after: &Entry) {
        let noted = self.by_document.entry(doc).or_insert_with(|| Some(Vec::new()));
        let Some(steps) = noted else { return };
        if let Some(before) = before.filter(|_| self.len < MAX_STEPS) {
            steps.push(Step { doc, before: before.clone(), after: after.clone() });
            self.len += 1;
        } else {
            self.len -= steps.len();
            *noted = None;
        }
    }

    fn take(&mut self, doc: DocId) -> Option<Vec<Step>> {
        let steps = self.by_document.remove(&doc).unwrap_or(Some(Vec::new()))?;
        self.len -= steps.len();
        Some(steps)
    }
}

/// The replica's end of its trail. It notes nothing while the trail has no reader.
#[derive(Debug, Default)]
pub(super) struct Recorder(Mutex<Weak<Mutex<Steps>>>);

impl Recorder {
    /// Notes a new state of a document. Call it before watches learn of the change.
    pub(super) fn note(&self, doc: DocId, before: Option<&Entry>, after: &Entry) {
        if let Some(steps) = self.0.lock().upgrade() {
            steps.lock().note(doc, before, after);
        }
    }
}

/// The steps since the trail was created. It does not keep its replica running.
pub(crate) struct Trail(Arc<Mutex<Steps>>);

impl Trail {
    /// Returns the steps of a document since the last call. A deletion is not a step. Returns `None` if there is a
    /// gap: the document is new, or too many steps have waited.
    pub(crate) fn take(&self, doc: DocId) -> Option<Vec<Step>> {
        self.0.lock().take(doc)
    }
}

impl Replica {
    /// Begins the trail, unless it has a reader. Take the steps of each document that a later watch reports.
    pub(crate) fn trail(&self) -> Option<Trail> {
        let (steps, mut reader) = (Arc::default(), self.shown.trail.0.lock());
        (reader.strong_count() == 0).then(|| {
            *reader = Arc::downgrade(&steps);
            Trail(steps)
        })
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::{
        id::Kind,
        schema::{Schema, View},
    };

    #[test]
    fn a_new_document_or_too_many_steps_leave_a_gap() {
        let doc = DocId { kind: Kind::new("flag"), uuid: Uuid::from_u128(1) };
        let entry = Entry::new(doc.kind, &Schema::new(), Vec::new(), View::default());
        let mut steps = Steps::default();
        steps.note(doc, None, &entry);
        let mut take_after = |count: usize| {
            (0..count).for_each(|_| steps.note(doc, Some(&entry), &entry));
            steps.take(doc).map(|taken| taken.len())
        };
        assert_eq!(take_after(1), None);
        assert_eq!(take_after(0), Some(0));
        assert_eq!(take_after(MAX_STEPS + 2), None);
        assert_eq!(take_after(MAX_STEPS), Some(MAX_STEPS));
    }
}
