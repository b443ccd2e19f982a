//! Writes a directory of the checkout as a tar archive.
//!
//! The same content gives the same bytes in every clone, so that their hash can name a cached image.

use std::{
    fs,
    io::{self, BufWriter, Read as _, Write},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use knot_protocol::agent::{MAX_CHUNK, builder::Pack};
use tar::{EntryType, Header};
use tokio::sync::mpsc;

use super::ignore::Ignore;
use crate::workspace::checkout;

/// The time of all entries: 2020-01-01. Some tools refuse times before 1980.
const TIME: u64 = 1_577_836_800;

/// Sends the archive in chunks. It blocks.
pub(super) fn write(checkout: &Path, pack: &Pack, chunks: mpsc::Sender<Bytes>) -> io::Result<()> {
    let root = checkout::inside(checkout, &pack.directory)?;
    let mut archive = tar::Builder::new(BufWriter::with_capacity(MAX_CHUNK, Chunks(chunks)));
    for path in entries(&root, pack)? {
        append(&mut archive, &root, &path)?;
    }
    archive.into_inner()?.flush()
}

/// Returns the relative paths to pack, sorted.
fn entries(root: &Path, pack: &Pack) -> io::Result<Vec<PathBuf>> {
    let ignore = Ignore::parse(&pack.ignore);
    // A link can lead to any other part of the directory.
    let is_plain = |path: &String| {
        root.join(path).canonicalize().ok().is_none_or(|real| real == root.join(path))
    };
    let only = pack.only.as_ref().filter(|only| only.iter().all(is_plain));
    let is_needed = |path: &Path| {
        let is_related =
            |needed: &String| path.starts_with(needed) || Path::new(needed).starts_with(path);
        only.is_none_or(|only| only.iter().any(is_related))
    };
    let (mut found, mut directories) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(root.join(&directory))? {
            let entry = entry?;
            let path = directory.join(entry.file_name());
            if !is_needed(&path) || path == Path::new(".dockerignore") {
                continue;
            }
            let is_ignored = ignore.excludes(&path.to_string_lossy());
            if entry.file_type()?.is_dir() && (!is_ignored || ignore.has_exceptions()) {
                directories.push(path.clone());
            }
            found.extend((!is_ignored).then_some(path));
        }
    }
    found.sort();
    Ok(found)
}

fn append(archive: &mut tar::Builder<impl Write>, root: &Path, path: &Path) -> io::Result<()> {
    let (source, mut header) = (root.join(path), Header::new_gnu());
    let file = fs::symlink_metadata(&source)?;
    header.set_mode(file.permissions().mode() & 0o777);
    header.set_mtime(TIME);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(0);
    if file.is_symlink() {
        header.set_entry_type(EntryType::Symlink);
        archive.append_link(&mut header, path, fs::read_link(source)?)
    } else if file.is_dir() {
        header.set_entry_type(EntryType::Directory);
        archive.append_data(&mut header, path, io::empty())
    } else if file.is_file() {
        header.set_size(file.len());
        let content = fs::File::open(source)?.chain(io::repeat(0)).take(file.len());
        archive.append_data(&mut header, path, content)
    } else {
        Ok(())
    }
}

struct Chunks(mpsc::Sender<Bytes>);

impl Write for Chunks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = bytes.get(..MAX_CHUNK).unwrap_or(bytes);
        let sent = self.0.blocking_send(Bytes::copy_from_slice(chunk));
        sent.map(|()| chunk.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_needed_entries_are_packed_unless_one_is_a_link() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path().canonicalize().unwrap();
        for file in ["a/b/c", "a/b/c.log", "a/d", "e", ".dockerignore"] {
            fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
            fs::write(root.join(file), "").unwrap();
        }
        std::os::unix::fs::symlink("e", root.join("link")).unwrap();
        let packed = |only: &str| {
            let only = Some(vec![only.to_owned()]);
            let pack = Pack { only, ignore: "**/*.log".to_owned(), ..Pack::default() };
            entries(&root, &pack).unwrap()
        };
        assert_eq!(packed("a/b"), ["a", "a/b", "a/b/c"].map(PathBuf::from));
        assert_eq!(packed("link"), ["a", "a/b", "a/b/c", "a/d", "e", "link"].map(PathBuf::from));
    }
}
