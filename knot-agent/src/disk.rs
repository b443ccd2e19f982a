//! Measures the size of a space's files, as `du` does.

use std::{
    collections::BTreeSet,
    fs::{self, Metadata},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

/// Maximum number of files that one scan counts.
const MAX_FILES: usize = 5_000_000;
/// Maximum number of entries that a scan with a deadline counts in a system, and in its volumes. The time of a stop
/// must not depend on the size of a system.
const MAX_QUICK: usize = 2_000;
/// The shortest pause between two scans.
const MIN_PAUSE: Duration = Duration::from_secs(10);
/// The longest one.
const MAX_PAUSE: Duration = Duration::from_secs(10 * 60);
/// How many times as long as a scan the pause after it is.
const PAUSE_FACTOR: u32 = 100;

/// The places whose files count.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiskScan {
    /// The directories. None is in another one.
    pub(crate) directories: Vec<PathBuf>,
    /// The volumes. A symbolic link is followed only to one of them, and only once.
    pub(crate) volumes: Vec<PathBuf>,
    /// Whether the changes of the container's system count. All directories must then be mounts.
    pub(crate) has_system: bool,
}

/// Decides when to scan. A scan runs every ten minutes, and sooner after a use of a space with a system.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Schedule {
    /// The next scan begins at this time.
    Due(Instant),
    /// A scan has run since this time.
    Running(Instant),
    /// The last scan has run from the first time to the second.
    Done(Instant, Instant),
}

impl Schedule {
    /// Returns when the next scan begins. `used` is the time of the last use, if that brings a scan forward.
    pub(crate) fn due(self, used: Option<Instant>) -> Option<Instant> {
        match self {
            Self::Due(due) => Some(due),
            Self::Running(_) => None,
            Self::Done(began, ended) if used.is_some_and(|used| used > began) => {
                let pause = (ended - began).saturating_mul(PAUSE_FACTOR);
                Some(ended + pause.clamp(MIN_PAUSE, MAX_PAUSE))
            }
            Self::Done(_, ended) => Some(ended + MAX_PAUSE),
        }
    }

    /// Records the end of a scan.
    pub(crate) fn end(&mut self, now: Instant) {
        if let Self::Running(began) = *self {
            *self = Self::Done(began, now);
        }
    }

    /// Returns whether a scan has run after this time.
    pub(crate) fn has_run_since(self, then: Instant) -> bool {
        match self {
            Self::Due(_) => false,
            Self::Running(_) => true,
            Self::Done(_, ended) => ended > then,
        }
    }
}

/// The result of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Size {
    pub(crate) bytes: u64,
    /// Whether all files were counted. Otherwise the size is a lower bound.
    pub(crate) is_complete: bool,
}

impl DiskScan {
    /// Returns the scan of a system and of its volumes.
    pub(crate) fn of_system(mut volumes: Vec<PathBuf>) -> Self {
        volumes.sort();
        let mut directories = volumes.clone();
        directories.dedup_by(|inner, outer| inner.starts_with(outer));
        Self { directories, volumes, has_system: true }
    }

    /// Returns the size of all files, and the part of it that is changes of a system.
    pub(crate) fn measure(&self, deadline: Option<Instant>) -> (Size, Option<u64>) {
        let most = deadline.filter(|_| self.has_system).map(|_| MAX_QUICK);
        let mut all = self.count(deadline, most.unwrap_or(MAX_FILES));
        let changes = self.has_system.then(|| crate::system::size(Path::new("/"), most));
        if let Some((bytes, is_complete)) = changes {
            all = Size {
                bytes: all.bytes.saturating_add(bytes),
                is_complete: all.is_complete && is_complete,
            };
        }
        (all, changes.map(|(bytes, _)| bytes))
    }

    /// Counts until the deadline. Reads many files, so call it on a blocking thread.
    pub(crate) fn run(&self, deadline: Option<Instant>) -> Size {
        self.count(deadline, MAX_FILES)
    }

    fn count(&self, deadline: Option<Instant>, most: usize) -> Size {
        let identity = |file: &Metadata| (file.dev(), file.ino());
        let roots = self.volumes.iter().chain(&self.directories);
        let roots: BTreeSet<_> =
            roots.filter_map(|path| Some(identity(&path.metadata().ok()?))).collect();
        let tops =
            self.directories.iter().filter_map(|path| Some(identity(&path.metadata().ok()?)));
        let mut entered: BTreeSet<_> = tops.collect();
        let (mut bytes, mut count, mut directories) = (0_u64, 0, self.directories.clone());
        while let Some(directory) = directories.pop() {
            // Directories that this user cannot read are not counted.
            for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
                count += 1;
                if count > most || deadline.is_some_and(|end| Instant::now() >= end) {
                    return Size { bytes, is_complete: false };
                }
                let Ok(mut file) = entry.metadata() else { continue };
                if file.is_symlink() {
                    let target = entry.path().metadata().ok();
                    file =
                        target.filter(|target| roots.contains(&identity(target))).unwrap_or(file);
                }
                if roots.contains(&identity(&file)) && !entered.insert(identity(&file)) {
                    continue;
                }
                // Each name of a file counts for its share.
                let names = if file.is_dir() { 1 } else { file.nlink().max(1) };
                bytes = bytes.saturating_add(file.blocks().saturating_mul(512) / names);
                directories.extend(file.is_dir().then(|| entry.path()));
            }
        }
        Size { bytes, is_complete: true }
    }
}

#[cfg(test)]
mod tests {
    use std::{os::unix::fs::symlink, process::Command};

    use super::*;

    #[test]
    fn a_use_brings_the_next_scan_forward() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut schedule = Schedule::Running(at(1));
        assert_eq!(schedule.due(Some(at(2))), None);
        schedule.end(at(3));
        let due = [None, Some(at(0)), Some(at(2))].map(|used| schedule.due(used));
        assert_eq!(due, [at(603), at(603), at(203)].map(Some));
        assert_eq!(Schedule::Done(at(0), at(60)).due(Some(at(1))), Some(at(660)));
    }

    #[test]
    fn the_size_is_that_of_du() {
        let root = tempfile::tempdir().unwrap();
        let [home, volume, other] = ["home", "volume", "other"].map(|name| root.path().join(name));
        for directory in [&home.join("store"), &home.join("a"), &volume, &other] {
            fs::create_dir_all(directory).unwrap();
            fs::write(directory.join("file"), vec![1; 1 << 20]).unwrap();
        }
        for name in ["a/second", "third"] {
            fs::hard_link(home.join("store/file"), home.join(name)).unwrap();
        }
        for (target, link) in [(&home.join("a"), "current"), (&other, "other"), (&home, "a/loop")] {
            symlink(target, home.join(link)).unwrap();
        }
        for link in ["volume", "a/volume"] {
            symlink(&volume, home.join(link)).unwrap();
        }
        let du = Command::new("du").args(["-csk"]).args([&home, &volume]).output().unwrap().stdout;
        let total = String::from_utf8(du).unwrap().lines().last().unwrap().replace("total", "");
        let scan = DiskScan { directories: vec![home], volumes: vec![volume], has_system: false };
        let size = scan.run(None);
        assert!(size.is_complete);
        assert!(
            (size.bytes >> 10).abs_diff(total.trim().parse().unwrap()) <= 16,
            "{size:?} {total}"
        );
        assert!(!scan.run(Some(Instant::now())).is_complete);
    }
}
