//! Operations on the entries of an open directory, which never leave it.

use std::{collections::BTreeSet, fs::File, io, os::fd::AsFd, path::Path};

use knot_protocol::agent::files::{InvalidStream, MAX_ENTRIES};
use rustix::{
    fs::{
        AtFlags, Dir, FileType, Mode, OFlags, RenameFlags, ResolveFlags, chmodat, linkat, openat2,
        renameat, renameat_with, statat, unlinkat,
    },
    io::Errno,
};

/// Opens the root of a tree. The server has chosen its path.
pub(crate) fn open_root(path: &Path) -> io::Result<File> {
    Ok(rustix::fs::open(path, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?.into())
}

/// Opens an entry. Fails for a symbolic link, and with [`Errno::XDEV`] for a mount point.
pub(crate) fn open(directory: &File, name: &[u8], flags: OFlags) -> Result<File, Errno> {
    let mode = if flags.contains(OFlags::CREATE) { Mode::RUSR | Mode::WUSR } else { Mode::empty() };
    // Without `NONBLOCK`, a named pipe in place of a file would block the call.
    let flags = flags | OFlags::CLOEXEC | OFlags::NONBLOCK | OFlags::NOCTTY;
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    openat2(directory, name, flags, mode, resolve).map(File::from)
}

/// Renames an entry, unless the new name is taken. Unlike the others, this function also takes paths.
pub(crate) fn rename_to_new_name(at: impl AsFd, from: &[u8], to: &[u8]) -> Result<(), Errno> {
    let at = at.as_fd();
    match renameat_with(at, from, at, to, RenameFlags::NOREPLACE) {
        // Some file systems, such as NFS, lack the flag.
        Err(Errno::INVAL | Errno::NOSYS) => match statat(at, to, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(_) => Err(Errno::EXIST),
            Err(_) => renameat(at, from, at, to),
        },
        result => result,
    }
}

/// Returns the names in a directory.
pub(crate) fn names(directory: &File) -> io::Result<BTreeSet<Vec<u8>>> {
    let mut names = BTreeSet::new();
    for entry in Dir::read_from(directory)? {
        let name = entry?.file_name().to_bytes().to_vec();
        if !matches!(&*name, b"." | b"..") {
            names.insert(name);
        }
        if names.len() > MAX_ENTRIES {
            return Err(io::Error::other(InvalidStream::TooLong));
        }
    }
    Ok(names)
}

/// Opens a subdirectory, and lets its owner change it. Returns `None` for other types of entries.
/// Nothing else may use the tree.
pub(crate) fn unlock(directory: &File, name: &[u8]) -> io::Result<Option<File>> {
    let stat = statat(directory, name, AtFlags::SYMLINK_NOFOLLOW)?;
    if FileType::from_raw_mode(stat.st_mode) != FileType::Directory {
        return Ok(None);
    }
    chmodat(directory, name, Mode::RWXU, AtFlags::empty())?;
    Ok(Some(open(directory, name, OFlags::DIRECTORY)?))
}

/// Gives the entry at a path below `root` a further name. The path may be too long for one call.
pub(crate) fn link(root: &File, path: &[u8], directory: &File, name: &[u8]) -> io::Result<()> {
    let mut names = path.split(|byte| *byte == b'/');
    let (last, mut parent) = (names.next_back().unwrap_or_default(), root.try_clone()?);
    for name in names {
        parent = open(&parent, name, OFlags::DIRECTORY)?;
    }
    Ok(linkat(&parent, last, directory, name, AtFlags::empty())?)
}

/// Removes an entry with everything in it.
pub(crate) fn remove(directory: &File, name: &[u8]) -> io::Result<()> {
    let Some(inner) = unlock(directory, name)? else {
        return Ok(unlinkat(directory, name, AtFlags::empty())?);
    };
    names(&inner)?.iter().try_for_each(|name| remove(&inner, name))?;
    Ok(unlinkat(directory, name, AtFlags::REMOVEDIR)?)
}
