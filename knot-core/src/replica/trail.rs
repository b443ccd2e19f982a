//! Records how each commit changes documents. A member derives its observers' patches from these steps.
//!
//! A trail skips no state that a reader can have seen. So whichever state an observer was sent, a step begins there.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;

use super::{Replica, index::Entry, views::Views};
use crate::{
    id::{ChangeHash, DocId},
    schema::ChangedKeys,
    sync::observing::{Patch, Summary},
};

/// The maximum number of steps that wait for their reader. Each keeps a view in memory.
const MAX_STEPS: usize = 512;
/// The maximum number of summaries. At this limit, all are dropped, and those in use are computed again.
const MAX_SUMMARIES: usize = 4_096;
/// The size in bytes below which a document's summary is not worth keeping.
const MIN_SUMMARISED_LEN: usize = 1_024;

/// The states of a document before and after one commit.
#[derive(Debug)]
pub(crate) struct Step {
    doc: DocId,
    before: Entry,
    after: Entry,
    /// The keys in which they may differ; `None` for any key.
    keys: Option<ChangedKeys>,
}

/// Turns steps into patches. It keeps the summary of each document's last state, so that the next step reads only its own keys.
#[derive(Default)]
pub(crate) struct Patcher(BTreeMap<DocId, (Arc<[ChangeHash]>, Summary)>);

impl Patcher {
    /// Returns the patch of a step, and about the encoded size of the resulting document in bytes.
    pub(crate) fn patch(&mut self, step: &Step, needs_sum: bool) -> (Patch, usize) {
        let Step { doc, before, after, keys } = step;
        let (old, new) = (before.view.to_arc(), after.view.to_arc());
        // Two entries with equal heads can have different views.
        let kept = self.0.remove(doc).filter(|(heads, _)| Arc::ptr_eq(heads, &before.heads));
        let mut summary = kept.map_or_else(|| Summary::of(&old.fields), |(_, summary)| summary);
        let (from, to) = ((&*before.heads, &*old), (&*after.heads, &*new));
        let mut patch = Patch::between(*doc, from, to, keys.as_ref(), &mut summary);
        if needs_sum {
            patch.add_sum(&new.fields);
        }
        if summary.len >= MIN_SUMMARISED_LEN {
            if self.0.len() == MAX_SUMMARIES {
                self.0.clear();
            }
            self.0.insert(*doc, (Arc::clone(&after.heads), summary));
        }
        (patch, summary.len)
    }
}

#[derive(Debug, Default)]
struct Steps {
    /// `None` for a document whose steps have a gap.
    by_document: BTreeMap<DocId, Option<Vec<Step>>>,
    len: usize,
}

impl Steps {
    fn note(&mut self, doc: DocId, before: Option<&Entry>, after: &Entry, views: &Views) {
        let noted = self.by_document.entry(doc).or_insert_with(|| Some(Vec::new()));
        let Some(steps) = noted else { return };
        if let Some(before) = before.filter(|_| self.len < MAX_STEPS) {
            let keys = views.changed(doc, before, after).cloned();
            steps.push(Step { doc, before: before.clone(), after: after.clone(), keys });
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
    pub(super) fn note(&self, doc: DocId, before: Option<&Entry>, after: &Entry, views: &Views) {
        if let Some(steps) = self.0.lock().upgrade() {
            steps.lock().note(doc, before, after, views);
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
        schema::{Scalar, Schema, View},
    };

    #[test]
    fn a_new_document_or_too_many_steps_leave_a_gap() {
        let doc = DocId { kind: Kind::new("flag"), uuid: Uuid::from_u128(1) };
        let entry = Entry::new(doc.kind, &Schema::new(), Vec::new(), View::default());
        let (mut steps, views) = (Steps::default(), Views::default());
        steps.note(doc, None, &entry, &views);
        let mut take_after = |count: usize| {
            (0..count).for_each(|_| steps.note(doc, Some(&entry), &entry, &views));
            steps.take(doc).map(|taken| taken.len())
        };
        assert_eq!(take_after(1), None);
        assert_eq!(take_after(0), Some(0));
        assert_eq!(take_after(MAX_STEPS + 2), None);
        assert_eq!(take_after(MAX_STEPS), Some(MAX_STEPS));
    }

    #[test]
    fn a_step_that_follows_another_reads_only_its_keys() {
        let doc = DocId { kind: Kind::new("flag"), uuid: Uuid::from_u128(1) };
        let entry = |letter: &str, n: i64| {
            let long = Scalar::Text(letter.repeat(MIN_SUMMARISED_LEN));
            let fields = [("long".to_owned(), long), ("n".to_owned(), Scalar::Int(n))].into();
            Entry::new(doc.kind, &Schema::new(), Vec::new(), View { fields, ..View::default() })
        };
        let mut patcher = Patcher::default();
        let mut patch = |before: &Entry, after: &Entry| {
            let keys = Some(ChangedKeys::from([Arc::from("n")]));
            let step = Step { doc, before: before.clone(), after: after.clone(), keys };
            patcher.patch(&step, false).0
        };
        // The steps do not name `long`, so its other values show whether the patcher reads it.
        let (second, third) = (entry("b", 2), entry("c", 3));
        patch(&entry("a", 1), &second);
        let next = patch(&second, &third);
        assert_eq!(Vec::from_iter(next.keys()), ["n"]);
        assert!(next.leads_to(&entry("a", 3).view.fields));

        let after_gap = patch(&entry("d", 3), &entry("d", 4));
        assert!(after_gap.leads_to(&entry("d", 4).view.fields));
    }
}
