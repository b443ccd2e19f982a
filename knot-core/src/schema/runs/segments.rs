//! The parts of a text's runs, in the order of the text. They are kept in blocks, which the states of a text share.

use std::{ops::Range, sync::Arc};

use super::run::Run;
use crate::schema::Scalar;

/// Maximum number of segments in a block. A change copies one block, and the list of all.
const MAX_BLOCK: usize = 256;

/// A run with its id, in its stored form.
#[derive(Debug)]
pub(super) struct StoredRun {
    pub(super) id: Arc<str>,
    pub(super) value: Scalar,
}

/// Characters of one run, between which no other run hangs.
#[derive(Clone, Debug)]
pub(super) struct Segment {
    pub(super) run: Arc<StoredRun>,
    /// Their offsets in the run.
    pub(super) bytes: Range<usize>,
    /// Whether they end the run, and no other run hangs after them.
    pub(super) is_open: bool,
    /// Their length without the removed ones.
    len: usize,
}

/// Adjacent characters of one segment. Either all or none of them are removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::schema) struct Span<'a> {
    pub(in crate::schema) run: &'a str,
    /// The stored form of the whole run.
    pub(super) stored: &'a Scalar,
    /// Their offsets in the run.
    pub(super) bytes: Range<usize>,
    /// Their offsets in the string; empty if they are removed.
    pub(super) shown: Range<usize>,
    pub(super) text: &'a str,
    pub(super) is_open: bool,
}

/// Names a block, also after others have been inserted before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BlockId(usize);

#[derive(Clone, Debug)]
struct Block {
    id: BlockId,
    len: usize,
    segments: Arc<[Segment]>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Segments(Vec<Block>);

impl Segment {
    pub(super) fn new(run: &Arc<StoredRun>, bytes: Range<usize>, is_open: bool) -> Self {
        let segment = Self { run: Arc::clone(run), bytes, is_open, len: 0 };
        Self { len: segment.spans(0).map(|span| span.text.len()).sum(), ..segment }
    }

    /// Returns its spans, if it begins at this offset of the string.
    fn spans(&self, mut offset: usize) -> impl Iterator<Item = Span<'_>> {
        let pieces = Run::read(&self.run.value).into_iter().flat_map(|run| run.pieces());
        pieces.filter_map(move |(piece, text)| {
            let bytes = piece.start.max(self.bytes.start)..piece.end.min(self.bytes.end);
            if bytes.is_empty() {
                return None;
            }
            let inside = bytes.start - piece.start..bytes.end - piece.start;
            let text = text.and_then(|text| text.get(inside)).unwrap_or_default();
            let (shown, is_last) = (offset..offset + text.len(), bytes.end == self.bytes.end);
            offset = shown.end;
            let StoredRun { id: run, value: stored } = &*self.run;
            Some(Span { run, stored, bytes, shown, text, is_open: self.is_open && is_last })
        })
    }

    fn is_at(&self, run: &str, start: usize) -> bool {
        self.bytes.start == start && *self.run.id == *run
    }
}

impl Block {
    fn new(id: BlockId, segments: &[Segment]) -> Self {
        Self { id, len: segments.iter().map(|one| one.len).sum(), segments: segments.into() }
    }
}

impl Segments {
    pub(super) fn new(all: &[Segment]) -> Self {
        let blocks = all.chunks(MAX_BLOCK / 2).enumerate();
        Self(blocks.map(|(number, part)| Block::new(BlockId(number), part)).collect())
    }

    /// Returns whether the text has never had a character.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the length of the string.
    pub(super) fn len(&self) -> usize {
        self.0.iter().map(|block| block.len).sum()
    }

    /// Returns all segments, each with its block.
    pub(super) fn iter(&self) -> impl Iterator<Item = (BlockId, &Segment)> {
        self.0.iter().flat_map(|block| block.segments.iter().map(|segment| (block.id, segment)))
    }

    pub(super) fn spans(&self) -> impl Iterator<Item = Span<'_>> {
        self.placed(0).flat_map(|(start, segment)| segment.spans(start))
    }

    /// Returns the spans from the one that has the character at an offset of the string.
    pub(super) fn spans_from(&self, offset: usize) -> impl Iterator<Item = Span<'_>> {
        let segments =
            self.placed(offset).skip_while(move |(start, one)| start + one.len <= offset);
        let spans = segments.flat_map(|(start, segment)| segment.spans(start));
        spans.skip_while(move |span| span.shown.end <= offset)
    }

    /// Returns the spans of one run.
    pub(super) fn spans_of(&self, run: &str) -> impl Iterator<Item = Span<'_>> {
        let segments = self.placed(0).filter(move |(_, segment)| *segment.run.id == *run);
        segments.flat_map(|(start, segment)| segment.spans(start))
    }

    /// Returns the segments with their offsets in the string, without the blocks that end before `from`.
    fn placed(&self, from: usize) -> impl Iterator<Item = (usize, &Segment)> {
        let blocks = with_offsets(&self.0, 0, |block| block.len);
        let blocks = blocks.skip_while(move |(start, block)| start + block.len < from);
        blocks.flat_map(|(start, block)| with_offsets(&block.segments, start, |one| one.len))
    }

    /// Returns the segment that begins at an offset of a run.
    pub(super) fn get(&self, block: BlockId, run: &str, start: usize) -> Option<&Segment> {
        let block = self.0.iter().find(|one| one.id == block)?;
        block.segments.iter().find(|segment| segment.is_at(run, start))
    }

    /// Replaces a segment. Calls `note` with each segment that is new, or in another block now.
    pub(super) fn replace(
        &mut self,
        block: BlockId,
        old: &Segment,
        new: &[Segment],
        mut note: impl FnMut(BlockId, &Segment),
    ) -> Option<()> {
        let unused = BlockId(self.0.len());
        let (number, found) = self.0.iter_mut().enumerate().find(|(_, one)| one.id == block)?;
        let at = found.segments.iter().position(|one| one.is_at(&old.run.id, old.bytes.start))?;
        let mut all = found.segments.to_vec();
        all.splice(at..=at, new.iter().cloned());
        new.iter().for_each(|segment| note(block, segment));
        let moved = all.split_off(if all.len() > MAX_BLOCK { MAX_BLOCK / 2 } else { all.len() });
        *found = Block::new(block, &all);
        if !moved.is_empty() {
            moved.iter().for_each(|segment| note(unused, segment));
            self.0.insert(number + 1, Block::new(unused, &moved));
        }
        Some(())
    }
}

fn with_offsets<T>(
    all: &[T],
    first: usize,
    len: impl Fn(&T) -> usize,
) -> impl Iterator<Item = (usize, &T)> {
    all.iter().scan(first, move |end, one| Some((std::mem::replace(end, *end + len(one)), one)))
}
