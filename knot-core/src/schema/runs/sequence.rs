//! A stored text: its characters with their origins, and the runs that an edit of it writes.
//!
//! A new character hangs after its left neighbour if nothing hangs there yet, and otherwise before its right one. `order.rs`
//! describes that tree.

use std::{
    collections::BTreeMap,
    iter::successors,
    sync::{Arc, OnceLock},
};

use parking_lot::Mutex;

use super::{
    Splice,
    order::Order,
    run::{Anchor, Run},
    segments::{Segments, Span, StoredRun},
    tree::Tree,
};
use crate::schema::{ChangedKeys, Fields, Scalar, Writer};

/// Maximum length of a run, in bytes. A removal stores its run again.
const MAX_RUN: usize = 1_024;
/// The same for a run that grows. Each keystroke stores it again.
const MAX_TYPED_RUN: usize = 64;

/// A stored text, with the origin of each character.
#[derive(Debug, Default)]
pub(in crate::schema) struct Sequence {
    /// Whether this version cannot read some runs.
    pub(in crate::schema) is_partial: bool,
    segments: Segments,
    /// An edit that only splices needs none.
    string: OnceLock<String>,
    /// Only a text that has changed has one, and passes it on to its next state.
    tree: Mutex<Option<Tree>>,
}

impl Sequence {
    /// Reads the runs under the keys `head/<run>`.
    pub(in crate::schema) fn read(fields: &Fields, head: &str) -> Self {
        Self::of(&Order::read(fields, head))
    }

    fn of(order: &Order<'_>) -> Self {
        Self { is_partial: order.is_partial, segments: order.segments(), ..Self::default() }
    }

    /// Like [`Sequence::read`], for fields that differ from those of this sequence only in some keys. Any fields can follow the
    /// default.
    pub(in crate::schema) fn follow(
        self: &Arc<Self>,
        fields: &Fields,
        head: &str,
        changed: &ChangedKeys,
    ) -> Arc<Self> {
        let id_in = |key: &'_ str| Some(Arc::from(key.strip_prefix(head)?.strip_prefix('/')?));
        let runs = changed.iter().filter_map(|key| {
            let id = id_in(key)?;
            Some(Arc::new(StoredRun {
                id,
                value: fields.get(&**key).cloned().unwrap_or(Scalar::Null),
            }))
        });
        let runs = Vec::from_iter(runs);
        if runs.is_empty() && !self.segments.is_empty() {
            return Arc::clone(self);
        }
        let tree = self.tree.lock().take();
        let next = tree.and_then(|mut tree| {
            let mut segments = self.segments.clone();
            tree.apply(&mut segments, runs)?;
            Some(Self { segments, tree: Some(tree).into(), ..Self::default() })
        });
        Arc::new(next.unwrap_or_else(|| {
            let order = Order::read(fields, head);
            let whole = Self::of(&order);
            Self { tree: order.tree(&whole.segments).into(), ..whole }
        }))
    }

    #[cfg(test)]
    pub(in crate::schema) fn spans(&self) -> Vec<Span<'_>> {
        self.segments.spans().collect()
    }

    /// Returns the length of the string.
    pub(in crate::schema) fn len(&self) -> usize {
        self.segments.len()
    }

    pub(in crate::schema) fn string(&self) -> &str {
        self.string.get_or_init(|| {
            let mut string = String::with_capacity(self.len());
            string.extend(self.segments.spans().map(|span| span.text));
            string
        })
    }

    /// Returns the beginning of the character at an offset of the string.
    pub(in crate::schema) fn floor_char_boundary(&self, offset: usize) -> usize {
        let inside =
            |Span { shown, text, .. }| shown.start + text.floor_char_boundary(offset - shown.start);
        self.segments.spans_from(offset).next().map_or_else(|| self.len(), inside)
    }

    /// Returns the run of the character at an offset of the string, and its offset there.
    pub(in crate::schema) fn character(&self, offset: usize) -> Option<(&str, usize)> {
        let span = self.segments.spans_from(offset).next()?;
        Some((span.run, span.bytes.start + offset - span.shown.start))
    }

    /// Reverses [`Self::character`]. A removed character has the offset of the next one.
    pub(in crate::schema) fn offset(&self, id: &str, byte: usize) -> Option<usize> {
        let span = self.segments.spans_of(id).find(|span| span.bytes.contains(&byte))?;
        Some(span.shown.end.min(span.shown.start + byte - span.bytes.start))
    }

    /// Returns the anchor for `len` new bytes at an offset of the string, and the stored form of its run if `writer` can continue that.
    fn anchor(&self, offset: usize, len: usize, writer: &str) -> (Anchor<'_>, Option<&Scalar>) {
        let Some(last) = offset.checked_sub(1) else {
            return (before(self.segments.spans().next()), None);
        };
        let mut rest = self.segments.spans_from(last).peekable();
        let Some(left) = rest.next() else { return (Anchor::Start, None) };
        if offset < left.shown.end {
            return (Anchor::Before(left.run, left.bytes.start + offset - left.shown.start), None);
        }
        let next = rest.peek().cloned();
        let can_grow = |span: &Span<'_>| {
            span.is_open && span.bytes.end + len <= MAX_TYPED_RUN && span.run.starts_with(writer)
        };
        // After a correction, the writer continues behind the removed characters.
        let removed = rest.take_while(|span| span.shown.is_empty());
        match [left.clone()].into_iter().chain(removed).find(can_grow) {
            Some(own) => (Anchor::After(own.run, own.bytes.end), Some(own.stored)),
            None if left.is_open => (Anchor::After(left.run, left.bytes.end), None),
            None => (before(next), None),
        }
    }

    /// Returns the keys and values of the runs that these splices change or add.
    pub(super) fn write(&self, head: &str, splices: &[Splice], writer: &mut Writer) -> Fields {
        let key = |id: &str| format!("{head}/{id}");
        let read = |stored| Run::read(stored).unwrap_or(Run::new(Anchor::Start));
        let (mut changed, mut puts) = (BTreeMap::new(), Fields::new());
        for Splice { range, text } in splices {
            let spans = self.segments.spans_from(range.start);
            let touched = spans.take_while(|span| span.shown.start < range.end);
            for Span { run: id, stored, bytes, shown, .. } in
                touched.filter(|span| !span.shown.is_empty() && !range.is_empty())
            {
                let inside = |offset: usize| {
                    bytes.start + offset.clamp(shown.start, shown.end) - shown.start
                };
                changed
                    .entry(id)
                    .or_insert_with(|| read(stored))
                    .remove(&(inside(range.start)..inside(range.end)));
            }
            match self.anchor(range.start, text.len(), writer.id()) {
                _ if text.is_empty() => {}
                (Anchor::After(id, _), Some(stored)) => {
                    changed.entry(id).or_insert_with(|| read(stored)).push(text)
                }
                (first, _) => {
                    let mut last: Option<(String, usize)> = None;
                    for part in parts(text) {
                        let anchor =
                            last.as_ref().map_or(first, |(id, len)| Anchor::After(id, *len));
                        let (id, value) = (writer.next_item(), Run::of(anchor, part).to_string());
                        puts.insert(key(&id), Scalar::Text(value));
                        last = Some((id, part.len()));
                    }
                }
            }
        }
        puts.extend(changed.into_iter().map(|(id, run)| (key(id), Scalar::Text(run.to_string()))));
        puts
    }
}

fn before(next: Option<Span<'_>>) -> Anchor<'_> {
    next.map_or(Anchor::Start, |span| Anchor::Before(span.run, span.bytes.start))
}

/// Divides a text into those of runs.
fn parts(text: &str) -> impl Iterator<Item = &str> {
    fn split(text: &str) -> Option<(&str, &str)> {
        (!text.is_empty()).then(|| text.split_at(text.floor_char_boundary(MAX_RUN)))
    }
    successors(split(text), |(_, rest)| split(rest)).map(|(part, _)| part)
}
