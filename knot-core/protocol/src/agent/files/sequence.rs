//! Checks a stream of files. Its sender may be hostile.

use super::{Entry, Item, Kind, MAX_DATA, MAX_DEPTH, MAX_ENTRIES, MAX_PATH};

/// A stream of files violates the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidStream {
    /// A path is too long, or could lead out of the tree.
    #[error("the list of files has an invalid path")]
    Path,
    /// An entry is repeated, out of order, or not in a directory of the stream.
    #[error("the list of files is out of order")]
    Order,
    /// The content of a file is shorter or longer than its entry says.
    #[error("the content of a file does not match its size")]
    Size,
    /// The tree has too many entries.
    #[error("there are more than {MAX_ENTRIES} files")]
    TooLong,
}

/// The position in a stream of files.
#[derive(Debug, Default)]
pub struct Sequence {
    previous: Option<Entry>,
    /// The number of bytes that the current file still lacks.
    remaining: u64,
    count: usize,
}

impl Sequence {
    /// Accepts the next item, if it may follow the previous ones.
    pub fn accept(&mut self, item: &Item) -> Result<(), InvalidStream> {
        match item {
            Item::Data(data) if data.len() > MAX_DATA => Err(InvalidStream::Size),
            Item::Data(data) => self.content(data.len() as u64),
            Item::Hole(length) => self.content(*length),
            _ if self.remaining > 0 => Err(InvalidStream::Size),
            Item::Entry(entry @ Entry { kind: Kind::File { size }, .. }) => {
                self.remaining = *size;
                self.entry(entry)
            }
            Item::Entry(entry) | Item::Unchanged(entry @ Entry { kind: Kind::File { .. }, .. }) => {
                self.entry(entry)
            }
            Item::Problem(_) => self.count(),
            Item::End if self.previous.is_some() => Ok(()),
            Item::End | Item::Unchanged(_) => Err(InvalidStream::Order),
        }
    }

    fn content(&mut self, length: u64) -> Result<(), InvalidStream> {
        let remaining = self.remaining.checked_sub(length).filter(|_| length > 0);
        self.remaining = remaining.ok_or(InvalidStream::Size)?;
        Ok(())
    }

    fn entry(&mut self, entry: &Entry) -> Result<(), InvalidStream> {
        let depth = entry.names().count();
        let is_invalid = |name: &[u8]| matches!(name, b"" | b"." | b"..") || name.contains(&0);
        if entry.path.len() > MAX_PATH || depth > MAX_DEPTH || entry.names().any(is_invalid) {
            return Err(InvalidStream::Path);
        }
        let follows = match &self.previous {
            None => depth == 0 && entry.kind == Kind::Directory,
            Some(previous) => {
                let parent = depth.saturating_sub(1);
                previous.names().lt(entry.names())
                    && previous.names().take(parent).eq(entry.names().take(parent))
                    && (previous.kind == Kind::Directory || previous.names().count() > parent)
            }
        };
        if !follows {
            return Err(InvalidStream::Order);
        }
        self.previous = Some(entry.clone());
        self.count()
    }

    fn count(&mut self) -> Result<(), InvalidStream> {
        self.count += 1;
        if self.count > MAX_ENTRIES { Err(InvalidStream::TooLong) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(path: &'static str, kind: Kind) -> Item {
        Item::Entry(Entry { path: path.into(), kind, ..Entry::default() })
    }

    fn directory(path: &'static str) -> Item {
        entry(path, Kind::Directory)
    }

    fn check(items: &[Item]) -> Result<(), InvalidStream> {
        let mut sequence = Sequence::default();
        let all = [&[directory("")], items, &[Item::End]].concat();
        all.iter().try_for_each(|item| sequence.accept(item))
    }

    #[test]
    fn no_path_leads_out_of_the_tree() {
        assert_eq!(check(&["a", "a/b", "a/b/c", "a/c", "a.b"].map(directory)), Ok(()));
        for path in ["..", "/etc", "a/", "a/../..", "a//b", ".", "a\0"] {
            assert_eq!(check(&["a", path].map(directory)), Err(InvalidStream::Path), "{path}");
        }
        let link = entry("b", Kind::Symlink { target: "/etc".into() });
        for path in ["b/passwd", "b", "a", "c/d", ""] {
            assert_eq!(check(&[link.clone(), directory(path)]), Err(InvalidStream::Order));
        }
    }

    #[test]
    fn content_has_exactly_the_size_of_its_file() {
        let file = |hole| {
            check(&[entry("a", Kind::File { size: 5 }), Item::Data("ab".into()), Item::Hole(hole)])
        };
        assert_eq!([2, 3, 4].map(|hole| file(hole).is_ok()), [false, true, false]);
    }
}
