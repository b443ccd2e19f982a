//! Keeps a system's changes out from under its mounts, where their owner could neither see nor delete them.
//!
//! An empty volume takes the files at its path. Others move to `/.covered`.

use std::{collections::BTreeSet, fs::File, io, path::Path};

use bytes::Bytes;
use knot_protocol::agent::files::Problem;
use rustix::{
    fs::{AtFlags, Mode, OFlags, mkdirat, readlinkat, renameat, statat, syncfs},
    io::Errno,
};

use super::{
    baseline::Baseline,
    changes::Changes,
    descend, is_foreign,
    lay::{lay, make_directory},
    parts, read_file, remove, split, write_file,
};
use crate::tree::{directory, read::join};

/// The directory for changes that a mount would hide. If it exists, it gets a number.
const COVERED: &str = ".covered";
/// With the name of a volume, a file that marks a system from which that volume is filled. It is empty until the end.
const TAKEN: &str = ".knot-taken-";
/// Maximum number of links in a path, as in Linux.
const MAX_LINKS: usize = 40;

/// Returns the real path of a mount point: without links, and below the root. Of the `layers`, the first one
/// that has an entry counts. Returns `None` if no change can be there.
pub(super) fn resolve(layers: &[&File], point: &str) -> Option<Bytes> {
    let mut rest: Vec<_> = parts(point.as_bytes()).rev().map(<[u8]>::to_vec).collect();
    let (mut path, mut links) = (Bytes::new(), 0..MAX_LINKS);
    while let Some(name) = rest.pop() {
        let found = layers.iter().find_map(|root| {
            let read = readlinkat(descend(root, &path).ok()?, &*name, Vec::new());
            (read != Err(Errno::NOENT)).then_some(read)
        });
        match (&*name, found) {
            (b".", _) => {}
            (b"..", _) => path = Bytes::copy_from_slice(split(&path).0),
            (_, Some(Ok(target))) => {
                links.next()?;
                if target.as_bytes().starts_with(b"/") {
                    path.clear();
                }
                rest.extend(parts(target.as_bytes()).rev().map(<[u8]>::to_vec));
            }
            _ => path = Some(join(&path, &name)).filter(|path| !is_foreign(path))?,
        }
    }
    Some(path).filter(|path| !path.is_empty())
}

pub(super) fn resolve_all(layers: &[&File], points: &[String]) -> BTreeSet<Bytes> {
    points.iter().filter_map(|point| resolve(layers, point)).collect()
}

/// Returns whether a path is one of these, or below one.
pub(super) fn is_within(path: &[u8], all: &BTreeSet<Bytes>) -> bool {
    all.iter().any(|top| matches!(path.strip_prefix(&**top), Some([] | [b'/', ..])))
}

/// Returns whether a volume is empty, or has only the files of an interrupted [`take_over`] from this system.
pub(super) fn awaits_files(root: &File, name: &str, volume: &File) -> io::Result<bool> {
    let mark = format!("{TAKEN}{name}").into_bytes();
    let is_half_full = is_taken(root, name) && read_file(root, &mark, 1).is_empty();
    Ok(is_half_full || directory::names(volume)?.is_empty())
}

/// Gives a volume that [awaits files](awaits_files) the image's directory at `path`, with the `changes` on top.
/// The system keeps them, so this can be repeated.
pub(super) fn take_over(
    changes: Changes<'_>,
    image: &File,
    path: &Bytes,
    (name, volume): (&str, &File),
    is_whole: bool,
) -> io::Result<Option<Problem>> {
    let mark = format!("{TAKEN}{name}").into_bytes();
    let has_changes = descend(changes.root, path).is_ok();
    if has_changes {
        write_file(changes.root, &mark, b"")?;
        changes.root.sync_all()?;
    }
    if descend(image, path).is_ok() {
        let all =
            Changes { root: image, baseline: &Baseline::default(), is_packed: false, ..changes };
        lay(all, path, volume, false, None)?;
    }
    if !has_changes {
        return Ok(None);
    }
    let inexact = lay(changes, path, volume, is_whole, None)?;
    syncfs(volume)?;
    directory::open(changes.root, &mark, OFlags::WRONLY)?.set_len(1)?;
    Ok(inexact)
}

/// Returns whether a volume has taken over files of this system.
pub(super) fn is_taken(root: &File, volume: &str) -> bool {
    statat(root, format!("{TAKEN}{volume}"), AtFlags::SYMLINK_NOFOLLOW).is_ok()
}

/// Once a system runs again, its files differ from those that a volume has got.
pub(super) fn forget_take_overs(root: &File) -> io::Result<()> {
    let mut marks =
        directory::names(root)?.into_iter().filter(|name| name.starts_with(TAKEN.as_bytes()));
    marks.try_for_each(|name| remove(root, &name))
}

/// Returns whether release 0.2 may have left changes below the mount at a path.
pub(super) fn may_hide_changes(root: &File, baseline: &Baseline, path: &[u8]) -> bool {
    baseline.has_seen(path) && descend(root, path).is_ok()
}

/// Returns an unused name for the directory of displaced changes.
pub(super) fn free_name(root: &File) -> io::Result<String> {
    unused(root, COVERED)
}

/// Returns `name`, with a number if the directory has such an entry.
fn unused(parent: &File, name: &str) -> io::Result<String> {
    let taken = directory::names(parent)?;
    let numbered = (2..).map(|number: u64| format!("{name}-{number}"));
    let mut names = [name.to_owned()].into_iter().chain(numbered);
    Ok(names.find(|name| !taken.contains(name.as_bytes())).unwrap_or_default())
}

/// Writes the changes at `path` to another path below the root `to`.
pub(super) fn displace(
    changes: Changes<'_>,
    path: &Bytes,
    to: &File,
    other: &[u8],
) -> io::Result<Option<Problem>> {
    let directory = if descend(changes.root, path).is_ok() { other } else { split(other).0 };
    let target =
        parts(directory).try_fold(to.try_clone()?, |at, name| make_directory(&at, name))?;
    lay(changes, path, &target, false, None)
}

/// Frees a mount point of the link that stood for a bind on an older engine. It leads into the hidden
/// checkout of a service, or into one of the mounts `all`. Docker cannot copy files into a container with such a mount point.
pub(super) fn end_link(root: &File, point: &str, all: &[String]) -> io::Result<()> {
    let (parent, name) = split(point.trim_start_matches('/').as_bytes());
    let Ok(parent) = descend(root, parent) else { return Ok(()) };
    let Ok(link) = readlinkat(&parent, name, Vec::new()) else { return Ok(()) };
    let link = link.to_string_lossy();
    if link.starts_with("/.knot-checkout") {
        remove(&parent, name)?;
    } else if all.iter().any(|top| Path::new(&*link).starts_with(top)) {
        // The user may have made this one.
        let aside = unused(&parent, &format!("{}.before-mount", String::from_utf8_lossy(name)))?;
        renameat(&parent, name, &parent, aside)?;
    }
    Ok(())
}

/// Creates a missing mount point. An engine would change the time of the directory above.
pub(super) fn add_point(root: &File, path: &[u8]) -> io::Result<()> {
    let (parent, name) = split(path);
    let Ok(parent) = descend(root, parent) else { return Ok(()) };
    let modified = parent.metadata()?.modified()?;
    match mkdirat(&parent, name, Mode::from_raw_mode(0o755)) {
        Err(Errno::EXIST) => Ok(()),
        made => parent.set_modified(made.map(|()| modified)?),
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use super::*;

    #[test]
    fn a_mount_deletes_only_a_link_into_the_hidden_checkout() {
        let top = tempfile::tempdir().unwrap();
        let (root, srv) = (File::open(top.path()).unwrap(), top.path().join("srv"));
        fs::create_dir(&srv).unwrap();
        for target in ["/.knot-checkout/web", "/w/first", "/w/second", "/web"] {
            symlink(target, srv.join("app")).unwrap();
            end_link(&root, "/srv/app", &["/w".to_owned()]).unwrap();
        }
        let names = ["app.before-mount", "app.before-mount-2", "app"];
        let links = names.map(|name| fs::read_link(srv.join(name)).unwrap());
        assert_eq!(links, ["/w/first", "/w/second", "/web"].map(Path::new));
    }
}
