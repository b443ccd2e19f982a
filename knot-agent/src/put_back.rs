//! Puts files of a backup back, and reads today's version of one. Both run as the user of the space's terminals.
//!
//! Programs keep writing meanwhile. So a file first gets another name, and is deleted only if the backup of today's files
//! has its content. The archive describes that backup in notes, as the module `packing` of `knot-backups` defines them.

use std::{
    collections::BTreeSet,
    env,
    ffi::{OsStr, OsString},
    fs::{self, DirBuilder, File},
    io::{self, BufRead as _, BufReader, Read, Write as _},
    os::unix::{
        ffi::OsStrExt as _,
        fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, chown},
    },
    path::{Path, PathBuf},
    process::{self, ExitCode},
};

pub use knot_protocol::agent::files::{PUT_BACK, SHOW_FILE};
use rustix::fs::{CWD, OFlags};
use sha2::{Digest as _, Sha256};
use tar::{Archive, Entry};

use crate::tree::directory::rename_to_new_name;

/// The type of a note about the file that the next entry replaces.
const REPLACED: u8 = b'P';
/// The type of a note about an entry to delete.
const REMOVED: u8 = b'R';
/// The number of displaced files that share one search for their writers.
const BATCH: usize = 256;
/// Maximum number of kept files that the output names.
const MAX_NAMED: usize = 10;
/// Maximum length of the part of a displaced file's name that comes from its old one, in bytes.
const MAX_STEM_LEN: usize = 200;

/// Does what [`PUT_BACK`] describes. Prints the files that it has kept, because no backup has them.
pub fn run(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let (result, kept) = unpack(BufReader::new(io::stdin()), &path_of(arguments));
    let mut names =
        Vec::from_iter(kept.iter().take(MAX_NAMED).map(|one| one.display().to_string()));
    if kept.len() > MAX_NAMED {
        names.push(format!("and {} more", kept.len() - MAX_NAMED));
    }
    writeln!(io::stdout(), "{}", names.join(", ")).ok();
    report(result)
}

/// Does what [`SHOW_FILE`] describes.
pub fn show(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    // A named pipe would wait for a writer.
    let mut options = File::options();
    options.read(true).custom_flags(OFlags::NONBLOCK.bits().cast_signed());
    report(match options.open(path_of(arguments)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        file => file.and_then(|mut file| io::copy(&mut file, &mut io::stdout()).map(drop)),
    })
}

fn path_of(mut arguments: impl Iterator<Item = OsString>) -> PathBuf {
    let path = PathBuf::from(arguments.next().unwrap_or_default());
    let in_home = path.strip_prefix("~").ok().zip(env::home_dir());
    in_home.map_or_else(|| path.clone(), |(rest, home)| home.join(rest))
}

fn report(result: io::Result<()>) -> ExitCode {
    let Err(error) = result else { return ExitCode::SUCCESS };
    writeln!(io::stderr(), "{error}").ok();
    ExitCode::FAILURE
}

/// Returns the outcome, and the files that stay because no backup has them.
fn unpack(from: impl Read, root: &Path) -> (io::Result<()>, Vec<PathBuf>) {
    let mut work = Work { is_root: rustix::process::geteuid().is_root(), ..Work::default() };
    let result = work.apply(Archive::new(from), root);
    work.settle();
    for directory in work.directories.iter().rev() {
        // It stays if it has a new file.
        fs::remove_dir(directory).ok();
    }
    (result, work.kept)
}

#[derive(Default)]
struct Work {
    is_root: bool,
    /// The path and the content of the last note of the type [`REPLACED`].
    note: Option<(PathBuf, Vec<u8>)>,
    /// The new paths of the files that have made way, each with its note.
    displaced: Vec<(PathBuf, Vec<u8>)>,
    /// The directories to delete, parents first.
    directories: Vec<PathBuf>,
    kept: Vec<PathBuf>,
}

impl Work {
    fn apply(&mut self, mut archive: Archive<impl Read>, root: &Path) -> io::Result<()> {
        // With its old time, build tools would take the file for unchanged.
        archive.set_preserve_mtime(false);
        archive.set_preserve_ownerships(self.is_root);
        archive.set_preserve_permissions(self.is_root);
        let (mut first, mut failures) = (None, 0_usize);
        for entry in archive.entries()? {
            let mut entry = entry?;
            let (path, mut note) = (root.join(entry.path()?), Vec::new());
            let kind = entry.header().entry_type().as_byte();
            if matches!(kind, REPLACED | REMOVED) {
                entry.read_to_end(&mut note)?;
            }
            let result = match kind {
                REPLACED => {
                    self.note = Some((path, note));
                    continue;
                }
                REMOVED => self.remove(&path, note),
                _ => self.place(&mut entry, &path),
            };
            if let Err(error) = result {
                first.get_or_insert_with(|| format!("{}: {}", path.display(), error.kind()));
                failures += 1;
            }
            if self.displaced.len() >= BATCH {
                self.settle();
            }
        }
        match (first, failures) {
            (None, _) => Ok(()),
            (Some(first), 1) => Err(io::Error::other(first)),
            (Some(first), _) => {
                Err(io::Error::other(format!("{first}, and {} more failed", failures - 1)))
            }
        }
    }

    fn place(&mut self, entry: &mut Entry<'_, impl Read>, path: &Path) -> io::Result<()> {
        let (header, parent) = (entry.header().clone(), path.parent().unwrap_or(path));
        fs::create_dir_all(parent)?;
        if header.entry_type().is_dir() {
            if path.is_dir() {
                return Ok(());
            }
            DirBuilder::new().mode(header.mode()? | 0o700).create(path)?;
            let [user, group] = [header.uid()?, header.gid()?].map(|id| u32::try_from(id).ok());
            return if self.is_root { chown(path, user, group) } else { Ok(()) };
        }
        // An interrupted stream must leave no half file under its name.
        let part = parent.join(format!(".knot-restore-{}", process::id()));
        let placed = entry.unpack(&part).and_then(|_| {
            if has_same_content(&part, path).unwrap_or(false) {
                // The file keeps its time and its other links.
                return fs::remove_file(&part);
            }
            let note = self.note.take().filter(|(of, _)| of == path).map(|(_, note)| note);
            self.displace(path, note.unwrap_or_default())?;
            rename(&part, path)
        });
        placed.inspect_err(|_| drop(fs::remove_file(&part)))
    }

    fn remove(&mut self, path: &Path, note: Vec<u8>) -> io::Result<()> {
        if note == b"d" {
            self.directories.push(path.to_owned());
            return Ok(());
        }
        match is_saved(path, &note) {
            Ok(true) => return self.displace(path, note),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            _ => self.kept.push(path.to_owned()),
        }
        Ok(())
    }

    /// Gives the file at a path another name, if there is one.
    fn displace(&mut self, path: &Path, note: Vec<u8>) -> io::Result<()> {
        if fs::symlink_metadata(path).is_ok_and(|found| found.is_dir()) {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        let old = path.file_name().unwrap_or_default().as_bytes();
        let mut name = OsStr::from_bytes(old.get(..MAX_STEM_LEN).unwrap_or(old)).to_owned();
        name.push(format!(".before-restore-{:08x}", rand::random::<u32>()));
        let new = path.with_file_name(name);
        match rename(path, &new) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result.map(|()| self.displaced.push((new, note))),
        }
    }

    /// Deletes each displaced file that the backup has, unless a program can still write to it.
    fn settle(&mut self) {
        let written = open_for_writing();
        for (path, note) in self.displaced.drain(..) {
            let is_deleted = identity(&path).is_some_and(|file| !written.contains(&file))
                && is_saved(&path, &note).unwrap_or(false)
                && fs::remove_file(&path).is_ok();
            if !is_deleted {
                self.kept.push(path);
            }
        }
    }
}

/// Fails if the new name is taken.
fn rename(from: &Path, to: &Path) -> io::Result<()> {
    Ok(rename_to_new_name(CWD, from.as_os_str().as_bytes(), to.as_os_str().as_bytes())?)
}

/// Returns the device and the inode of an entry.
fn identity(path: &Path) -> Option<(u64, u64)> {
    fs::symlink_metadata(path).ok().map(|found| (found.dev(), found.ino()))
}

/// Returns the devices and the inodes of the files that this user's programs have open for writing.
fn open_for_writing() -> BTreeSet<(u64, u64)> {
    let entries = |path: PathBuf| fs::read_dir(path).into_iter().flatten().flatten();
    let links = entries("/proc".into()).flat_map(|process| entries(process.path().join("fd")));
    let writable = links.filter(|link| link.metadata().is_ok_and(|own| own.mode() & 0o200 != 0));
    let files = writable.filter_map(|link| fs::metadata(link.path()).ok());
    files.map(|file| (file.dev(), file.ino())).collect()
}

/// Returns whether a file or a symbolic link has the content that a note describes.
fn is_saved(path: &Path, note: &[u8]) -> io::Result<bool> {
    let found = fs::symlink_metadata(path)?;
    match note {
        [b'l', target @ ..] if found.is_symlink() => {
            Ok(fs::read_link(path)?.as_os_str().as_bytes() == target)
        }
        [b'f', chunks @ ..] if found.is_file() => {
            let mut file = File::open(path)?;
            for [a, b, c, d, hash @ ..] in chunks.as_chunks::<36>().0 {
                let (length, mut data) = (u32::from_be_bytes([*a, *b, *c, *d]), Vec::new());
                Read::take(&mut file, length.into()).read_to_end(&mut data)?;
                if Sha256::digest(&data)[..] != hash[..] {
                    return Ok(false);
                }
            }
            Ok(file.read(&mut [0])? == 0)
        }
        _ => Ok(false),
    }
}

/// Returns whether two paths are regular files with the same content and permissions.
fn has_same_content(a: &Path, b: &Path) -> io::Result<bool> {
    let (of_a, of_b) = (fs::symlink_metadata(a)?, fs::symlink_metadata(b)?);
    if !of_a.is_file() || (of_a.len(), of_a.permissions()) != (of_b.len(), of_b.permissions()) {
        return Ok(false);
    }
    let (mut a, mut b) = (BufReader::new(File::open(a)?), File::open(b)?);
    loop {
        let piece = a.fill_buf()?;
        let mut other = vec![0; piece.len()];
        b.read_exact(&mut other)?;
        if piece.is_empty() || piece != other {
            return Ok(piece.is_empty());
        }
        a.consume(other.len());
    }
}

#[cfg(test)]
mod tests {
    use tar::{Builder, EntryType, Header};
    use tempfile::TempDir;

    use super::*;

    const FILE: u8 = b'0';

    /// A note has the hash of its content, in chunks of three bytes. A path that ends with `/` is a directory.
    fn archive(entries: &[(u8, &str, &str)]) -> Vec<u8> {
        let mut builder = Builder::new(Vec::new());
        for (kind, path, content) in entries {
            let mut note = vec![if path.ends_with('/') { b'd' } else { b'f' }];
            for chunk in content.as_bytes().chunks(3) {
                note.extend((chunk.len() as u32).to_be_bytes());
                note.extend_from_slice(&Sha256::digest(chunk));
            }
            let data = if *kind == FILE { content.as_bytes() } else { &note[..] };
            let mut header = Header::new_gnu();
            header.set_entry_type(EntryType::new(*kind));
            header.set_size(data.len() as u64);
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            builder.append_data(&mut header, path, data).unwrap();
        }
        builder.into_inner().unwrap()
    }

    fn directory(files: &[(&str, &str)]) -> TempDir {
        let root = tempfile::tempdir().unwrap();
        for (name, content) in files {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        root
    }

    #[test]
    fn files_are_replaced_whole_and_others_stay() {
        let root = directory(&[("a", "today"), ("new", "today")]);
        let read = |name: &str| fs::read_to_string(root.path().join(name)).unwrap();
        let count = || fs::read_dir(&root).unwrap().count();
        let whole = archive(&[
            (REPLACED, "a", "today"),
            (FILE, "a", "yesterday"),
            (FILE, "gone/b", "deleted"),
        ]);
        unpack(&whole[..3 * 512 + 3], root.path()).0.unwrap_err();
        assert_eq!((read("a"), count()), ("today".to_owned(), 2));
        unpack(&*whole, root.path()).0.unwrap();
        assert_eq!(["a", "gone/b", "new"].map(read), ["yesterday", "deleted", "today"]);
        assert_eq!(count(), 3);

        fs::hard_link(root.path().join("a"), root.path().join("link")).unwrap();
        let blocked =
            archive(&[(FILE, "gone", "a file"), (FILE, "a", "yesterday"), (FILE, "new", "older")]);
        let error = unpack(&*blocked, root.path()).0.unwrap_err().to_string();
        assert!(error.ends_with("gone: is a directory"), "{error}");
        fs::write(root.path().join("link"), "linked").unwrap();
        assert_eq!(["a", "new"].map(read), ["linked", "older"]);
    }

    #[test]
    fn a_write_after_the_checkpoint_is_kept() {
        let root = directory(&[("a", "later"), ("b", "today+"), ("log", "today"), ("new", "new")]);
        let mut log = File::options().append(true).open(root.path().join("log")).unwrap();
        let saved = ["a", "b", "log"].map(|name| [(REPLACED, name, "today"), (FILE, name, "old")]);
        let mut entries = saved.concat();
        entries.push((FILE, "new", "old"));
        let (result, kept) = unpack(&*archive(&entries), root.path());
        result.unwrap();
        log.write_all(b", more").unwrap();
        let kept = Vec::from_iter(kept.iter().map(|path| fs::read_to_string(path).unwrap()));
        assert_eq!(kept, ["later", "today+", "today, more", "new"]);
        for name in ["a", "b", "log", "new"] {
            assert_eq!(fs::read_to_string(root.path().join(name)).unwrap(), "old");
        }
    }

    #[test]
    fn only_files_that_the_checkpoint_has_are_deleted() {
        let root = directory(&[("a/saved", "today"), ("b/changed", "later"), ("b/new", "new")]);
        let entries = [
            (REMOVED, "a/", ""),
            (REMOVED, "a/gone", "today"),
            (REMOVED, "a/saved", "today"),
            (REMOVED, "b/", ""),
            (REMOVED, "b/changed", "today"),
        ];
        let (result, kept) = unpack(&*archive(&entries), root.path());
        result.unwrap();
        assert_eq!(kept, [root.path().join("b/changed")]);
        assert!(!root.path().join("a").exists());
        assert_eq!(fs::read_dir(root.path().join("b")).unwrap().count(), 2);
    }
}
