//! Takes dotfiles out of a home directory once their owner has removed or replaced them. It deletes only links.

use std::{
    collections::{BTreeSet, VecDeque},
    fs, io,
    path::{Path, PathBuf},
};

use super::links::{self, MAX_ENTRIES, REPLACED, exists, with_suffix};

/// The suffix of the checkout's new name.
const REMOVED: &str = ".removed";
/// Maximum number of removed checkouts in a home directory.
const MAX_REMOVED: usize = 1_000;

/// Removes the links into a checkout, puts back the files that they had replaced, and moves the checkout aside. Returns
/// its new path.
pub(super) fn remove(
    checkout: &Path,
    home: &Path,
    mounts: &BTreeSet<PathBuf>,
) -> io::Result<PathBuf> {
    let root = checkout.canonicalize()?;
    for link in links_into(&root, home, mounts) {
        let replaced = with_suffix(&link, REPLACED);
        if exists(&replaced) { fs::rename(replaced, link) } else { fs::remove_file(link) }?;
    }
    let suffixes = (2..=MAX_REMOVED).map(|n| format!("{REMOVED}-{n}"));
    let mut names = [REMOVED.to_owned()]
        .into_iter()
        .chain(suffixes)
        .map(|suffix| with_suffix(checkout, &suffix));
    let aside = names.find(|name| !exists(name)).ok_or(io::ErrorKind::AlreadyExists)?;
    links::move_entry(checkout, &aside, mounts).map(|()| aside)
}

/// Returns the links below the dot names of a home directory that lead into `root`. A script may have created them
/// under any name. Entries near the top come first.
fn links_into(root: &Path, home: &Path, mounts: &BTreeSet<PathBuf>) -> Vec<PathBuf> {
    let (mut found, mut left) = (Vec::new(), MAX_ENTRIES);
    let mut directories = VecDeque::from([home.to_owned()]);
    while let Some(directory) = directories.pop_front() {
        for entry in fs::read_dir(&directory).into_iter().flatten().flatten().take(left) {
            left -= 1;
            let (path, Ok(kind)) = (entry.path(), entry.file_type()) else { continue };
            if directory == home && !entry.file_name().as_encoded_bytes().starts_with(b".") {
                continue;
            }
            if kind.is_dir() && (directory == home || !mounts.contains(&path)) {
                directories.push_back(path);
            } else if kind.is_symlink()
                && directory_of_target(&path).is_some_and(|at| at.starts_with(root))
            {
                found.push(path);
            }
        }
    }
    found
}

/// Returns the real path of the directory that has the target of a link.
fn directory_of_target(link: &Path) -> Option<PathBuf> {
    link.parent()?.join(fs::read_link(link).ok()?).parent()?.canonicalize().ok()
}
