//! Links the files of the dotfiles into the home directory, below real directories.
//!
//! Through a link to a directory, programs would write their keys and tokens into the checkout. Releases up to 0.3.0 have
//! created such links. Each becomes a real directory, which gets the files that git does not track.

#[cfg(test)]
mod tests;

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, symlink},
    path::{Path, PathBuf},
};

/// The entries at the top that belong to the repository itself.
const OWN: [&str; 2] = [".github", ".gitmodules"];
/// The directories that their programs want closed to other users. git stores no such mode.
const PRIVATE: [&str; 2] = [".gnupg", ".ssh"];
/// The suffix of a file that was in the way.
pub(super) const REPLACED: &str = ".before-dotfiles";
/// The suffix of a link to a directory, until a real directory has all its entries. An interrupted run continues from there.
const OLD_LINK: &str = ".knot-old-link";
/// The suffix of an incomplete copy.
const INCOMING: &str = ".knot-incoming";
/// Maximum number of entries that one run visits.
pub(super) const MAX_ENTRIES: usize = 1_000_000;
/// Maximum number of directories above an entry.
const MAX_DEPTH: usize = 100;

/// The occasion of a run. It decides which files of the home directory give way to a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Occasion {
    /// The dotfiles were just cloned: all files.
    Clone,
    /// The container is new: the files at the top.
    Rebuild,
    /// None. The run only completes the directories that the home directory has.
    Start,
}

/// The paths that git tracks, relative to the checkout.
pub(super) struct Tracked(pub(super) BTreeSet<String>);

impl Tracked {
    /// Returns whether git tracks a path, something below it, or a submodule around it.
    fn covers(&self, path: &Path) -> bool {
        let below = format!("{}/", path.display());
        path.ancestors().any(|one| self.0.contains(&*one.to_string_lossy()))
            || self.0.range(below.clone()..).next().is_some_and(|one| one.starts_with(&below))
    }
}

/// The result of a run, as paths in the home directory.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// The links to directories that have stayed, because the run did not know the [`Tracked`] paths.
    pub(super) old_links: Vec<PathBuf>,
    /// The entries that have come out of the checkout.
    pub(super) moved: Vec<PathBuf>,
    /// The entries that have not given way to a link.
    pub(super) kept: Vec<PathBuf>,
    pub(super) failures: Vec<(PathBuf, io::Error)>,
}

/// Links all dot files of a checkout. It never enters one of the `mounts`, and deletes no file.
pub(super) fn link(
    (checkout, home): (&Path, &Path),
    occasion: Occasion,
    tracked: Option<&Tracked>,
    mounts: &BTreeSet<PathBuf>,
) -> io::Result<Outcome> {
    let (root, outcome) = (checkout.canonicalize()?, Outcome::default());
    let above = vec![root.clone()];
    let mut run = Run { root, occasion, tracked, mounts, above, left: MAX_ENTRIES, outcome };
    for name in names(checkout)? {
        if name.as_encoded_bytes().starts_with(b".") && !OWN.iter().any(|own| name == *own) {
            run.visit(&checkout.join(&name), &home.join(&name), false);
        }
    }
    Ok(run.outcome)
}

/// Moves a file or a directory, also out of a layer of the image. It never enters one of the `mounts`.
pub(super) fn move_entry(
    source: &Path,
    target: &Path,
    mounts: &BTreeSet<PathBuf>,
) -> io::Result<()> {
    let (root, above, outcome) = Default::default();
    let (occasion, left) = (Occasion::Start, MAX_ENTRIES);
    Run { root, occasion, tracked: None, mounts, above, left, outcome }.move_out(source, target, 0)
}

struct Run<'a> {
    /// The real path of the checkout.
    root: PathBuf,
    occasion: Occasion,
    tracked: Option<&'a Tracked>,
    mounts: &'a BTreeSet<PathBuf>,
    /// The real paths of the directories around the current entry, the innermost last.
    above: Vec<PathBuf>,
    /// The number of entries that may still be visited.
    left: usize,
    outcome: Outcome,
}

impl Run<'_> {
    /// Provides an entry of the checkout at `target`. `was_linked` says whether programs could write to its directory.
    fn visit(&mut self, source: &Path, target: &Path, was_linked: bool) {
        if let Err(error) = self.provide(source, target, was_linked) {
            self.outcome.failures.push((target.to_owned(), error));
        }
    }

    fn provide(&mut self, source: &Path, target: &Path, was_linked: bool) -> io::Result<()> {
        let Some(name) = source.file_name().filter(|name| *name != ".git") else { return Ok(()) };
        self.count(self.above.len())?;
        let real = self.above.last().unwrap_or(&self.root).join(name);
        let relative = real.strip_prefix(&self.root).unwrap_or(&real);
        if was_linked && self.tracked.is_some_and(|tracked| !tracked.covers(relative)) {
            if let Err(error) = self.move_out(&real, target, self.above.len()) {
                // Programs must still find it. If the target exists, it has a part of the entries.
                let _ = symlink(&real, target);
                return Err(error);
            }
            self.outcome.moved.push(target.to_owned());
            return Ok(());
        }
        let is_own = |real: &PathBuf| {
            real.is_dir() && real.starts_with(&self.root) && !self.mounts.contains(real)
        };
        match real.canonicalize().ok().filter(is_own) {
            // The repository has a link that leads in a circle.
            Some(real) if self.above.contains(&real) => Ok(()),
            Some(real) => self.provide_directory(source, real, target, was_linked),
            None => self.link_file(source, target),
        }
    }

    fn provide_directory(
        &mut self,
        source: &Path,
        real: PathBuf,
        target: &Path,
        was_linked: bool,
    ) -> io::Result<()> {
        let old = with_suffix(target, OLD_LINK);
        let is_replacing = leads_to(target, source) || leads_to(&old, source);
        if is_replacing && self.tracked.is_none() {
            self.outcome.old_links.push(target.to_owned());
            return Ok(());
        }
        if leads_to(target, source) {
            fs::rename(target, &old)?;
        }
        if !target.is_dir() {
            let is_free = if is_replacing { !exists(target) } else { self.make_room(target)? };
            if !is_free {
                return Ok(());
            }
            create_like(&real, target)?;
        } else if target.canonicalize()?.starts_with(&self.root) {
            // The user has created this link.
            return Ok(());
        }
        let (all, failures) = (names(source)?, self.outcome.failures.len());
        self.above.push(real);
        for name in all {
            self.visit(&source.join(&name), &target.join(&name), was_linked || is_replacing);
        }
        self.above.pop();
        if is_replacing && self.outcome.failures.len() == failures {
            fs::remove_file(old)?;
        }
        Ok(())
    }

    fn link_file(&mut self, source: &Path, target: &Path) -> io::Result<()> {
        if !leads_to(target, source) && self.make_room(target)? {
            symlink(source, target)?;
        }
        Ok(())
    }

    /// Returns whether this run may create an entry. A file that gives way gets another name.
    fn make_room(&mut self, target: &Path) -> io::Result<bool> {
        let is_top = self.above.len() == 1;
        let Ok(found) = target.symlink_metadata() else {
            return Ok(!is_top || self.occasion != Occasion::Start);
        };
        let aside = with_suffix(target, REPLACED);
        let gives_way = match self.occasion {
            Occasion::Clone => true,
            Occasion::Rebuild => is_top,
            Occasion::Start => false,
        };
        if !gives_way || found.is_dir() || exists(&aside) {
            self.outcome.kept.push(target.to_owned());
            return Ok(false);
        }
        fs::rename(target, aside).map(|()| true)
    }

    /// Moves an entry out of the checkout. If the target exists, a directory joins it, and a file gets another name.
    fn move_out(&mut self, source: &Path, target: &Path, depth: usize) -> io::Result<()> {
        self.count(depth)?;
        if self.mounts.contains(source) {
            return if exists(target) { Ok(()) } else { symlink(source, target) };
        }
        if leads_to(target, source) {
            fs::remove_file(target)?;
        }
        let found = source.symlink_metadata()?;
        let is_directory = |path: &Path| path.symlink_metadata().is_ok_and(|one| one.is_dir());
        if exists(target) && !(found.is_dir() && is_directory(target)) {
            return self.move_out(source, &with_suffix(target, REPLACED), depth + 1);
        }
        let has_mount = self.mounts.iter().any(|mount| mount.starts_with(source));
        if !exists(target) && !has_mount {
            match fs::rename(source, target) {
                // The checkout is on another volume, or in a layer of the image.
                Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {}
                result => return result,
            }
        }
        if !found.is_dir() {
            copy(source, &found, target)?;
            return fs::remove_file(source);
        }
        if !exists(target) {
            create_like(source, target)?;
        }
        for name in names(source)? {
            self.move_out(&source.join(&name), &target.join(&name), depth + 1)?;
        }
        if has_mount { Ok(()) } else { fs::remove_dir(source) }
    }

    fn count(&mut self, depth: usize) -> io::Result<()> {
        self.left = self.left.saturating_sub(1);
        if self.left == 0 || depth > MAX_DEPTH {
            return Err(io::Error::other("the dotfiles have too many files or levels"));
        }
        Ok(())
    }
}

/// Copies a file or a link. The target appears only once it is complete.
fn copy(source: &Path, found: &fs::Metadata, target: &Path) -> io::Result<()> {
    if found.is_symlink() {
        symlink(fs::read_link(source)?, target)?;
    } else if found.is_file() {
        let incoming = with_suffix(target, INCOMING);
        // An interrupted copy may be read-only.
        let _ = fs::remove_file(&incoming);
        fs::copy(source, &incoming)?;
        let file = File::open(&incoming)?;
        file.set_modified(found.modified()?)?;
        file.sync_all()?;
        fs::rename(incoming, target)?;
    }
    // A socket or a pipe has no content, and its program creates it again.
    target.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())
}

/// Creates a directory with the mode of another one.
fn create_like(model: &Path, directory: &Path) -> io::Result<()> {
    let is_private = PRIVATE.iter().any(|name| directory.ends_with(name));
    let mode = if is_private { 0 } else { model.metadata()?.mode() & 0o777 };
    DirBuilder::new().mode(mode | 0o700).create(directory)
}

fn names(directory: &Path) -> io::Result<BTreeSet<OsString>> {
    fs::read_dir(directory)?.map(|entry| entry.map(|entry| entry.file_name())).collect()
}

fn leads_to(link: &Path, path: &Path) -> bool {
    fs::read_link(link).is_ok_and(|found| found == path)
}

pub(super) fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

pub(super) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}
