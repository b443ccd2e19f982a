//! The entries of one tree, in the order of its stream. They are in a spool, so a large tree needs little memory.

use std::{cmp::Ordering, io};

use bytes::Bytes;
use knot_core::agent::files::{Entry, Item, Kind, Problem, Purpose, Scope, Stamp};
use knot_facts::failure::Failure;
use serde::{Deserialize, Serialize};

use super::{
    Error,
    area::{Area, MAX_PATHS, PATH_OVERHEAD},
    spool::{Cursor, Spool},
};
use crate::files::Items;

/// An entry counts as this many bytes of content, because it costs as much to store and to send.
pub(super) const ENTRY_COST: u64 = 1 << 10;

#[derive(Serialize, Deserialize)]
enum Line {
    Entry(Entry, Content),
    Problem(Problem),
}

/// The place of an entry's content.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Content {
    /// At this offset in the spool of contents. Only files have any.
    At(u64),
    /// The same, but the reading has had a problem.
    Unreliable(u64),
    /// The receiver has it.
    Known,
}

pub(super) struct Sheet {
    lines: Spool,
    /// The number of entries at the first reading.
    pub(super) entries: usize,
}

fn order(a: &Entry, b: &Entry) -> Ordering {
    a.names().cmp(b.names())
}

fn is_within(path: &[u8], directory: &[u8]) -> bool {
    matches!(path.strip_prefix(directory), Some([] | [b'/', ..]))
}

/// Returns whether an entry has certainly not changed between two readings.
fn has_rested(before: &Entry, after: &Entry) -> bool {
    before == after && before.changed.is_some()
}

fn size(entry: &Entry) -> u64 {
    if let Kind::File { size } = entry.kind { size } else { 0 }
}

/// Returns the number of bytes for which a changed entry counts.
pub(crate) fn cost(entry: &Entry) -> u64 {
    if entry.kind == Kind::Directory { 0 } else { size(entry).saturating_add(ENTRY_COST) }
}

async fn next_entry(items: &mut impl Items) -> Result<Option<Entry>, Failure> {
    while let Some(item) = items.next().await? {
        if let Item::Entry(entry) | Item::Unchanged(entry) = item {
            return Ok(Some(entry));
        }
    }
    Ok(None)
}

impl Sheet {
    /// Reads a stream, and adds its content to a spool. Gives up if that would exceed the `limit`.
    pub(super) async fn read(
        mut items: impl Items,
        content: &mut Spool,
        limit: u64,
    ) -> Result<Self, Error> {
        let (mut sheet, mut bytes) = (Self { lines: content.another(), entries: 0 }, content.len());
        // The next item can be a problem of the last entry.
        let mut last: Option<Line> = None;
        while let Some(item) = items.next().await? {
            let line = match item {
                Item::Entry(entry) => {
                    bytes = bytes.saturating_add(cost(&entry));
                    Line::Entry(entry, Content::At(content.len()))
                }
                Item::Unchanged(entry) => Line::Entry(entry, Content::Known),
                Item::Problem(problem) => {
                    last.iter_mut().for_each(|last| last.note(&problem));
                    Line::Problem(problem)
                }
                piece => {
                    content.push(&piece).await?;
                    continue;
                }
            };
            if bytes > limit {
                return Err(Error::TooMuch(line.path().clone()));
            }
            sheet.entries += 1;
            if let Some(line) = last.replace(line) {
                sheet.lines.push(&line).await?;
            }
        }
        if let Some(line) = last {
            sheet.lines.push(&line).await?;
        }
        Ok(sheet)
    }

    /// Returns the scope of a further reading of an area, and the stamps of the files that it need not send.
    /// Makes the area whole if it is too large for a request.
    pub(super) async fn request(
        &self,
        area: &mut Area,
        purpose: Purpose,
    ) -> io::Result<(Scope, Vec<Stamp>)> {
        'whole: loop {
            let (mut scope, mut known, mut size) = (Scope::default(), Vec::new(), 0);
            let mut lines = Lines::of(self).await?;
            while let Some(line) = lines.next().await? {
                let Line::Entry(entry, content) = line else { continue };
                if area.covers(&entry) {
                    known.extend(
                        entry.stamp().filter(|_| !matches!(content, Content::Unreliable(_))),
                    );
                } else if area.lists(&entry.path) {
                    size += entry.path.len() + PATH_OVERHEAD;
                    scope.closed.insert(entry.path);
                }
                if size > MAX_PATHS {
                    *area = Area::Whole;
                    continue 'whole;
                }
            }
            scope.purpose = purpose;
            if let Area::Directories(open, _) = area {
                scope.open.clone_from(open);
            }
            return Ok((scope, known));
        }
    }

    /// Calls `differs` for each entry that may have changed between this sheet and a later reading of an area.
    pub(super) async fn compare(
        &self,
        area: &Area,
        mut later: impl Items,
        mut differs: impl FnMut(&Entry),
    ) -> Result<(), Error> {
        let mut differs = |entry: &Entry| area.lists(&entry.path).then(|| differs(entry));
        let mut lines = Lines::of(self).await?;
        loop {
            let after = next_entry(&mut later).await?;
            let mut has_rested_since = false;
            while let Some((before, _)) = lines.next_up_to(after.as_ref()).await? {
                has_rested_since = after.as_ref().is_some_and(|after| has_rested(&before, after));
                if !has_rested_since {
                    differs(&before);
                }
            }
            let Some(after) = after else { return Ok(()) };
            if !has_rested_since {
                differs(&after);
            }
        }
    }

    /// Replaces an area by a later reading of it.
    pub(super) async fn update(&mut self, area: &Area, later: &Self) -> io::Result<()> {
        let (mut old, mut new) = (Lines::of(self).await?, Lines::of(later).await?);
        let mut merged = self.lines.another();
        while let Some(line) = new.next().await? {
            let (mut entry, mut content) = match line {
                Line::Entry(entry, content) if area.lists(&entry.path) => (entry, content),
                Line::Problem(problem) if area.lists(&problem.path) => {
                    merged.push(&Line::Problem(problem)).await?;
                    continue;
                }
                _ => continue,
            };
            let mut before = None;
            while let Some(passed) = old.next_up_to(Some(&entry)).await? {
                before = Some(passed).filter(|(other, _)| other.path == entry.path);
            }
            if let Some((_, earlier)) = before.as_ref().filter(|_| content == Content::Known) {
                content = *earlier;
            }
            let closed = (!area.covers(&entry)).then(|| entry.path.clone());
            // Its entries were not read again. Without a stamp, it fails the next comparison.
            if closed.is_some() && !before.is_some_and(|(before, _)| has_rested(&before, &entry)) {
                entry.changed = None;
            }
            merged.push(&Line::Entry(entry, content)).await?;
            while let Some(directory) = &closed
                && let Some(line) = old.next_if(|line| is_within(line.path(), directory)).await?
            {
                merged.push(&line).await?;
            }
        }
        self.lines = merged;
        Ok(())
    }

    /// Returns the stream of the tree, with the contents in a spool.
    pub(super) fn replay<'a>(&'a self, content: &'a Spool) -> impl Items + use<'a> {
        Replay { lines: self.lines.cursor(), content: content.cursor(), missing: 0 }
    }
}

impl Line {
    fn path(&self) -> &Bytes {
        match self {
            Self::Entry(Entry { path, .. }, _) | Self::Problem(Problem { path, .. }) => path,
        }
    }

    /// Notes the problem that follows the line.
    fn note(&mut self, problem: &Problem) {
        if let Self::Entry(entry, content) = self
            && let Content::At(offset) = *content
            && entry.path == problem.path
        {
            *content = Content::Unreliable(offset);
            entry.changed.take_if(|_| problem.cause == Problem::CHANGED);
        }
    }
}

/// The lines of a sheet, with a look at the next one.
struct Lines<'a> {
    cursor: Cursor<'a>,
    first: Option<Line>,
}

impl<'a> Lines<'a> {
    async fn of(sheet: &'a Sheet) -> io::Result<Self> {
        let mut cursor = sheet.lines.cursor();
        Ok(Self { first: cursor.next().await?, cursor })
    }

    async fn next(&mut self) -> io::Result<Option<Line>> {
        Ok(std::mem::replace(&mut self.first, self.cursor.next().await?))
    }

    async fn next_if(&mut self, is_wanted: impl FnOnce(&Line) -> bool) -> io::Result<Option<Line>> {
        if self.first.as_ref().is_some_and(is_wanted) { self.next().await } else { Ok(None) }
    }

    /// Returns the next entry, unless it comes after `last`.
    async fn next_up_to(&mut self, last: Option<&Entry>) -> io::Result<Option<(Entry, Content)>> {
        loop {
            if let (Some(Line::Entry(entry, _)), Some(last)) = (&self.first, last)
                && order(entry, last).is_gt()
            {
                return Ok(None);
            }
            match self.next().await? {
                Some(Line::Entry(entry, content)) => return Ok(Some((entry, content))),
                Some(Line::Problem(_)) => {}
                None => return Ok(None),
            }
        }
    }
}

struct Replay<'a> {
    lines: Cursor<'a>,
    content: Cursor<'a>,
    /// The number of bytes of the last entry that are still to come.
    missing: u64,
}

impl Items for Replay<'_> {
    async fn next(&mut self) -> Result<Option<Item>, Failure> {
        if self.missing > 0 {
            let piece = self.content.next().await?;
            self.missing -= match &piece {
                Some(Item::Data(data)) => (data.len() as u64).min(self.missing),
                Some(Item::Hole(length)) => self.missing.min(*length),
                _ => {
                    return Err(Failure("the agent has left out the content of a file".to_owned()));
                }
            };
            return Ok(piece);
        }
        Ok(self.lines.next().await?.map(|line| match line {
            Line::Entry(entry, Content::At(offset) | Content::Unreliable(offset)) => {
                self.content.seek(offset);
                self.missing = size(&entry);
                Item::Entry(entry)
            }
            Line::Entry(entry, Content::Known) => Item::Unchanged(entry),
            Line::Problem(problem) => Item::Problem(problem),
        }))
    }
}
