//! The member of a struct for a text: a string that remembers how an edit has changed it.

use std::{
    fmt,
    ops::{AddAssign, Bound, Deref, RangeBounds},
    sync::{Arc, OnceLock},
};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Cursor;
use crate::schema::runs::{Sequence, Splice, differences};

/// A text that merges by character. Declare it as `body: Text`. It dereferences to `str`, and **offsets count bytes,** as
/// those of `str` do.
///
/// ```
/// use knot_core::{id::ServerId, prelude::*, replica::Service, schema::Schema};
/// use knot_core::store::memory::MemoryStore;
///
/// entity! { struct Note("note") { body: Text } }
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let (me, schema) = (ServerId(uuid::Uuid::now_v7()), Schema::new().with::<Note>());
/// # let (service, replica) = Service::start(me, schema, Box::new(MemoryStore::new()))?;
/// let notes = replica.all::<Note>();
/// notes.upsert("menu", |note| note.body += "soup and cake").await?;
/// let cake = notes.get("menu").ok_or("no note")?.body.cursor(9).ok_or("not stored")?;
/// notes.edit("menu", |note| note.body.splice(..4, "a salad")).await?;
/// notes.edit("menu", |note| note.body.update("a salad, bread and cake")).await?;
/// let note = notes.get("menu").ok_or("no note")?;
/// assert_eq!(note.body.offset(&cake), note.body.find("cake"));
/// # service.stop().await;
/// # Ok(())
/// # }
/// ```
///
/// | One node | Another node | Result |
/// |---|---|---|
/// | Inserts | Inserts at the same place | Both insertions, one after the other |
/// | Removes a passage | Inserts inside it | Only the insertion |
/// | Replaces a word | Replaces it too | Both new words |
///
/// A text never has a conflict. For a script or a number in a string, a mixture can be worse than either value, so use
/// `Field<String>` for those.
///
/// # Limits
///
/// - Assigning another text is like [`update`](Self::update). If a user has edited an earlier state, save it with
///   [`edit_from`](crate::collection::Collection::edit_from). Otherwise it removes what others have written since.
/// - If three nodes each append a word, the text has it three times. If they assign equal texts over an empty one, it has the
///   words once.
/// - One edit inserts at most 8 MiB. Above 256 KiB, other nodes may see a part of it for a while.
/// - A document keeps about 40 bytes each time somebody begins to type at another place, also after a removal.
/// - A splice copies neither the text nor those places. Using the text as a `str` copies it once after each change.
#[derive(Clone, Default)]
pub struct Text {
    stored: Arc<Sequence>,
    /// All strings that were inserted since.
    added: String,
    /// The origins of all bytes, in their order.
    pieces: Vec<Piece>,
    /// The pieces as one string. An edit that does not read its text again needs none.
    joined: OnceLock<String>,
}

#[derive(Clone, Copy)]
struct Piece {
    len: usize,
    is_added: bool,
    /// Its offset in the stored text, or among the added strings.
    from: usize,
}

impl Piece {
    /// Returns its offset in the stored text; `None` if it is new.
    fn origin(self) -> Option<usize> {
        (!self.is_added).then_some(self.from)
    }
}

impl Text {
    pub(super) fn stored(stored: Arc<Sequence>) -> Self {
        let pieces = vec![Piece { len: stored.len(), is_added: false, from: 0 }];
        Self { stored, added: String::new(), pieces, joined: OnceLock::new() }
    }

    /// Returns the stored text, without the changes of this value.
    pub(super) fn sequence(&self) -> &Arc<Sequence> {
        &self.stored
    }

    /// Returns the length in bytes.
    pub fn len(&self) -> usize {
        self.pieces.iter().map(|piece| piece.len).sum()
    }

    /// Returns whether the text has no character.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Replaces a range of bytes. An offset beyond the end means the end, and one inside a character means its beginning.
    pub fn splice(&mut self, range: impl RangeBounds<usize>, text: &str) {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => usize::MAX,
        };
        let (first, start) = self.split_pieces(start);
        let (last, end) = self.split_pieces(end.max(start));
        let new = Piece { len: text.len(), is_added: true, from: self.added.len() };
        self.added.push_str(text);
        self.pieces.splice(first..last, [new]);
        if let Some(joined) = self.joined.get_mut() {
            joined.replace_range(start..end, text);
        }
    }

    /// Inserts a string at an offset.
    pub fn insert_str(&mut self, offset: usize, text: &str) {
        self.splice(offset..offset, text);
    }

    /// Appends a string, as `+=` does.
    pub fn push_str(&mut self, text: &str) {
        self.insert_str(usize::MAX, text);
    }

    /// Makes the text equal to a string, and changes only the words that differ.
    ///
    /// The work is bounded: if more than about a thousand words have moved, it replaces everything between the first and
    /// the last difference.
    pub fn update(&mut self, text: &str) {
        for Splice { range, text } in differences(self, text).into_iter().rev() {
            self.splice(range, &text);
        }
    }

    /// Returns a position that stays before the character at an offset, or at the end. Returns `None` if that character is
    /// not stored yet.
    pub fn cursor(&self, offset: usize) -> Option<Cursor> {
        let Some((start, piece)) = self.starts().find(|(start, piece)| offset < start + piece.len)
        else {
            return Some(Cursor::default());
        };
        let stored = self.stored.floor_char_boundary(piece.origin()? + offset - start);
        let (run, byte) = self.stored.character(stored)?;
        Some(Cursor(Some((run.to_owned(), byte))))
    }

    /// Returns the offset that a position has now. If its character was removed, that is the place where it was. Returns `None`
    /// if the character has not arrived, or belongs to another text.
    pub fn offset(&self, cursor: &Cursor) -> Option<usize> {
        let Some((run, byte)) = &cursor.0 else { return Some(self.len()) };
        let stored = self.stored.offset(run, *byte)?;
        let now = self.starts().find_map(|(start, piece)| {
            let origin = piece.origin().filter(|origin| stored < origin + piece.len)?;
            Some(start + stored.saturating_sub(origin))
        });
        Some(now.unwrap_or(self.len()))
    }

    /// Returns the pieces with their offsets.
    fn starts(&self) -> impl Iterator<Item = (usize, Piece)> {
        self.pieces
            .iter()
            .scan(0, |end, piece| Some((std::mem::replace(end, *end + piece.len), *piece)))
    }

    fn string_of(&self, Piece { len, is_added, from }: Piece) -> &str {
        let source = if is_added { &self.added } else { self.stored.string() };
        source.get(from..from + len).unwrap_or_default()
    }

    /// Lets a piece begin with the character at an offset, and returns the number and the offset of that piece.
    fn split_pieces(&mut self, offset: usize) -> (usize, usize) {
        let found =
            self.starts().enumerate().find(|(_, (start, piece))| offset < start + piece.len);
        let Some((number, (start, piece))) = found else {
            return (self.pieces.len(), self.len());
        };
        let len = match piece.origin() {
            Some(from) => self.stored.floor_char_boundary(from + offset - start) - from,
            None => self.string_of(piece).floor_char_boundary(offset - start),
        };
        if len == 0 {
            return (number, start);
        }
        let right = Piece { len: piece.len - len, from: piece.from + len, ..piece };
        self.pieces.splice(number..=number, [Piece { len, ..piece }, right]);
        (number + 1, start + len)
    }

    /// Returns whether this text was assigned over an empty one.
    pub(super) fn fills(&self, before: &Self) -> bool {
        before.is_empty() && !Arc::ptr_eq(&self.stored, &before.stored)
    }

    /// Returns the stored form of an unchanged text, and the splices that turn it into this one.
    pub(super) fn since(&self, before: &Self) -> (Arc<Sequence>, Vec<Splice>) {
        let stored = Arc::clone(&before.stored);
        if !Arc::ptr_eq(&self.stored, &stored) {
            let splices = differences(stored.string(), self);
            return (stored, splices);
        }
        let end = Piece { len: 0, is_added: false, from: stored.len() };
        let (mut splices, mut text, mut old) = (Vec::new(), String::new(), 0);
        for piece in self.pieces.iter().copied().filter(|piece| piece.len > 0).chain([end]) {
            let Some(origin) = piece.origin() else {
                text.push_str(self.string_of(piece));
                continue;
            };
            if old != origin || !text.is_empty() {
                splices.push(Splice { range: old..origin, text: std::mem::take(&mut text) });
            }
            old = origin + piece.len;
        }
        (stored, splices)
    }
}

impl Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        match self.pieces.as_slice() {
            [only] => self.string_of(*only),
            all => self.joined.get_or_init(|| {
                Vec::from_iter(all.iter().map(|one| self.string_of(*one))).concat()
            }),
        }
    }
}

impl AddAssign<&str> for Text {
    fn add_assign(&mut self, text: &str) {
        self.push_str(text);
    }
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        let pieces = vec![Piece { len: text.len(), is_added: true, from: 0 }];
        Self { added: text, pieces, ..Self::default() }
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl From<Text> for String {
    fn from(text: Text) -> Self {
        str::to_owned(&text)
    }
}

impl AsRef<str> for Text {
    fn as_ref(&self) -> &str {
        self
    }
}

impl<T: AsRef<str> + ?Sized> PartialEq<T> for Text {
    fn eq(&self, other: &T) -> bool {
        **self == *other.as_ref()
    }
}

impl Eq for Text {}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self)
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::from)
    }
}
