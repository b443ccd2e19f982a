//! The model of the marked files that the owner of a space must still have. It follows the book, and shares no
//! code with the server.
//!
//! It is a lower bound: a space may have more files, for example from a backup that nobody requested.

use std::{collections::BTreeSet, mem};

/// Paths from the home directory. Those in the volume begin with `data/`.
pub(super) type Paths = BTreeSet<String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tree {
    Volume,
    /// The home directory of a local space, or the system of a container.
    Home,
}

impl Tree {
    pub(super) fn of(path: &str) -> Self {
        if path.starts_with("data/") { Self::Volume } else { Self::Home }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Files {
    /// The space has these whenever it runs.
    pub(super) present: Paths,
    /// Its latest backup has these.
    pub(super) saved: Paths,
    /// A restore or a recovery has replaced these. An archive has them.
    pub(super) archived: Paths,
    /// These were in a tree that is lost, and in no backup. They may be missing once knot has told the owner.
    pub(super) lost: Paths,
    /// The trees that are lost, and that no start has replaced.
    pub(super) lacks: BTreeSet<Tree>,
    /// Whether a user or the template has asked for a reset. Otherwise no file may be among previous changes.
    pub(super) may_be_reset: bool,
    /// These were in the system at a rebuild. The next start must set them aside.
    pub(super) rebuilt: Paths,
    /// Whether the template has ever had backups during its life.
    pub(super) may_have_backups: bool,
    /// Whether its deletion was followed by a backup.
    has_last_backup: bool,
    /// Whether it may have changed hands since the last requested backup. No tree returns from a former owner's backup.
    pub(super) may_be_given: bool,
}

impl Files {
    pub(super) fn back_up(&mut self) {
        (self.saved, self.may_be_given) = (self.present.clone(), false);
    }

    pub(super) fn rebuild(&mut self) {
        self.rebuilt =
            self.present.iter().filter(|path| Tree::of(path) == Tree::Home).cloned().collect();
        self.may_be_reset = true;
    }

    pub(super) fn lose(&mut self, tree: Tree) {
        if self.may_be_given {
            self.saved.retain(|path| Tree::of(path) != tree);
        }
        let is_lost = |path: &String| Tree::of(path) == tree && !self.saved.contains(path);
        self.lost.extend(self.present.extract_if(.., is_lost));
        self.lacks.insert(tree);
    }

    /// Any lost disk may have had archives. If it was the home's, the space continues with its keeper's files.
    pub(super) fn lose_disk(&mut self, is_home: bool) {
        if is_home {
            self.restore();
        }
        self.archived.clear();
    }

    /// The owner gives up the files of the lost trees.
    pub(super) fn start_empty(&mut self) {
        for paths in [&mut self.present, &mut self.saved, &mut self.lost] {
            paths.retain(|path| !self.lacks.contains(&Tree::of(path)));
        }
    }

    /// The owner chooses the files of the latest backup.
    pub(super) fn restore(&mut self) {
        let replaced = mem::replace(&mut self.present, self.saved.clone());
        self.archived.extend(replaced.difference(&self.saved).cloned());
        self.lost.clear();
        self.rebuilt.clear();
    }

    pub(super) fn restored_as_new(&self) -> Self {
        Self { present: self.saved.clone(), may_have_backups: true, ..self.copied() }
    }

    pub(super) fn copied(&self) -> Self {
        Self { present: self.present.clone(), may_be_reset: self.may_be_reset, ..Self::default() }
    }

    pub(super) fn delete(&mut self, is_backed_up: bool) {
        self.has_last_backup = is_backed_up && self.lacks.is_empty();
    }

    /// Returns the files of the undeleted space. The command tells the owner which ones those are.
    pub(super) fn undeleted(&self) -> Self {
        let mut files = Self { archived: Paths::new(), has_last_backup: false, ..self.clone() };
        files.rebuilt.clear();
        if self.may_have_backups {
            files.lost.clear();
            if !self.has_last_backup {
                files.present.clone_from(&self.saved);
            }
        } else {
            for paths in [&mut files.present, &mut files.lost] {
                paths.retain(|path| Tree::of(path) == Tree::Volume);
            }
        }
        files
    }
}
