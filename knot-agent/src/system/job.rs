//! Carries out a [`Job`]: copies the changes of a system that does not run.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs::File,
    io::{self, Write as _},
    path::Path,
    process::ExitCode,
};

use bytes::Bytes;
use knot_protocol::agent::{
    files::Problem,
    system::{
        ASIDE_PATH, Job, LINK, Layout, MOUNTED_ROOT, NEXT_ROOT, ORIGIN_PATH, PACKED_PATH, Report,
        volume_path,
    },
};
use rustix::fs::{fstatvfs, syncfs};

use super::{
    baseline::Baseline,
    below_root,
    changes::Changes,
    descend,
    lay::lay,
    linked::{self, Linked},
    mounts, open_container, origin, stream, write_file,
};
use crate::tree::{directory, read::join};

/// The room that a directory takes, in bytes.
const DIRECTORY_SIZE: u64 = 4 << 10;
/// The room that a copy leaves for the engine and for the start, in bytes.
const MARGIN: u64 = 16 << 20;

/// Carries out the [`Job`] in the first argument, with the [`Layout`] in the second.
pub fn carry_out(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let mut next = || arguments.next().unwrap_or_else(|| "{}".into());
    let mut done = || {
        let job = next();
        let report = if job == LINK {
            let mut open = || directory::open_root(Path::new(&next()));
            linked::link(&open()?, &open()?)?;
            Report::default()
        } else {
            let layout: Layout = serde_json::from_slice(next().as_encoded_bytes())?;
            run(serde_json::from_slice(job.as_encoded_bytes())?, &layout)?
        };
        writeln!(io::stdout(), "{}", serde_json::to_string(&report)?)
    };
    done()
        .inspect_err(|error| eprintln!("{error}"))
        .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn run(job: Job, layout: &Layout) -> io::Result<Report> {
    let open = |path: &str| directory::open_root(Path::new(path));
    let is_packed = !Path::new(MOUNTED_ROOT).exists();
    let root =
        if is_packed { open(PACKED_PATH)? } else { open_container(Path::new(MOUNTED_ROOT))? };
    let system = System::new(&root, is_packed, layout);
    match job {
        Job::Measure => system.room(&open("/")?),
        Job::TakeOver => system.take_over(&open("/")?, |name| open(&volume_path(name))),
        Job::Unpack => system.unpack(&open_container(Path::new(NEXT_ROOT))?),
        Job::Pack => system.pack(&open(PACKED_PATH)?),
        Job::SetAside | Job::SetPackedAside => system.pack(&open(ASIDE_PATH)?),
        _ => Err(io::ErrorKind::Unsupported.into()),
    }
}

/// The system of a job.
pub(super) struct System<'a> {
    root: &'a File,
    is_packed: bool,
    layout: &'a Layout,
    baseline: Baseline,
    /// Whether all its files count as changes.
    is_whole: bool,
    /// The paths of its container's mounts.
    before: BTreeSet<Bytes>,
}

impl<'a> System<'a> {
    pub(super) fn new(root: &'a File, is_packed: bool, layout: &'a Layout) -> Self {
        let origin = origin(root);
        let is_whole = layout.is_whole || (is_packed && origin.is_whole && !origin.is_partial);
        let baseline = if is_packed || is_whole {
            Baseline::default()
        } else {
            Baseline::begin(root);
            Baseline::read(root)
        };
        let before = mounts::resolve_all(&[root], &layout.before);
        Self { root, is_packed, layout, baseline, is_whole, before }
    }

    fn changes(&'a self, covered: &'a BTreeSet<Bytes>) -> Changes<'a> {
        Changes { root: self.root, baseline: &self.baseline, covered, is_packed: self.is_packed }
    }

    fn room(&self, disk: &File) -> io::Result<Report> {
        let (sum, disk) = (self.changes(&self.before).sum(&Bytes::new()), fstatvfs(disk)?);
        let mut report = Report::default();
        report.needed = sum.bytes.saturating_add(sum.directories * DIRECTORY_SIZE + MARGIN);
        report.free = disk.f_bavail.saturating_mul(disk.f_frsize);
        Ok(report)
    }

    /// Fails if a copy of the changes would fill the disk, which all spaces share.
    fn check_room(&self, disk: &File) -> io::Result<Report> {
        let report = self.room(disk)?;
        // Of a whole system, only the files that differ from the image take room.
        if self.is_whole || report.needed <= report.free {
            return Ok(report);
        }
        let (needed, free) = (report.needed.div_ceil(1 << 20), report.free >> 20);
        // The driver reads this like an engine's own error.
        Err(io::Error::other(format!(
            "no space left on device: copying the system's changes needs {needed} MiB, and {free} MiB are free"
        )))
    }

    /// Writes the tree of the changes.
    pub(super) fn pack(&self, to: &File) -> io::Result<Report> {
        let (report, mut origin) = (self.check_room(to)?, origin(self.root));
        stream::copy(to, |emit| {
            stream::differences(self.changes(&self.before), Default::default(), emit)
        })?;
        if origin.is_whole && !self.is_whole {
            origin.is_partial = true;
            write_file(to, below_root(ORIGIN_PATH), &serde_json::to_vec(&origin)?)?;
            syncfs(to)?;
        }
        Ok(report)
    }

    /// Fills the new volumes, which `open` finds by name.
    pub(super) fn take_over(
        &self,
        image: &File,
        open: impl Fn(&str) -> io::Result<File>,
    ) -> io::Result<Report> {
        let (mut report, mut has_room, layers) = (Report::default(), false, [self.root, image]);
        let covered = &self.before | &mounts::resolve_all(&layers, &self.layout.after);
        for (point, name) in &self.layout.volumes {
            let Some(path) = mounts::resolve(&layers, point) else { continue };
            let volume = open(name)?;
            if mounts::is_within(&path, &self.before)
                || !mounts::awaits_files(self.root, name, &volume)?
            {
                continue;
            }
            // Only now, because it looks at the whole system.
            if !has_room {
                (report, has_room) = (self.check_room(image)?, true);
            }
            let changes = self.changes(&covered);
            note(
                &mut report,
                mounts::take_over(changes, image, &path, (name, &volume), self.is_whole)?,
            );
        }
        Ok(report)
    }

    /// Writes the changes into the root of a new container, and waits until they are on disk.
    pub(super) fn unpack(&self, to: &File) -> io::Result<Report> {
        let (mut report, layers) = (self.check_room(to)?, [self.root, to]);
        let covered = &self.before | &mounts::resolve_all(&layers, &self.layout.after);
        let (changes, mut hidden) = (self.changes(&covered), covered.clone());
        for (point, _) in
            self.layout.volumes.iter().filter(|(_, name)| mounts::is_taken(self.root, name))
        {
            hidden.remove(&mounts::resolve(&layers, point).unwrap_or_default());
        }
        hidden.retain(|path| {
            let was_visible = !mounts::is_within(path, &self.before);
            (was_visible
                || (self.layout.uncovers
                    && mounts::may_hide_changes(self.root, &self.baseline, path)))
                && changes.sum(path).files > 0
        });
        Baseline::write(to)?;
        let links = Linked::open(to);
        note(&mut report, lay(changes, &Bytes::new(), to, self.is_whole, links.as_ref())?);
        if links.is_some() {
            linked::discard(to)?;
        }
        for point in &self.layout.after {
            if !self.layout.volumes.contains_key(point) && !self.layout.before.contains(point) {
                mounts::end_link(to, point, &self.layout.after)?;
            }
            if let Some(path) = mounts::resolve(&[to], point)
                && (self.layout.volumes.contains_key(point)
                    || (self.before.contains(&path) && descend(self.root, &path).is_ok()))
            {
                mounts::add_point(to, &path)?;
            }
        }
        let directory = mounts::free_name(to)?;
        for path in hidden {
            let other = join(directory.as_bytes(), &path);
            note(&mut report, mounts::displace(changes, &path, to, &other)?);
            let shown = |path: &[u8]| format!("/{}", String::from_utf8_lossy(path).escape_debug());
            report.displaced.insert(shown(&path), shown(&other));
        }
        syncfs(to)?;
        Ok(report)
    }
}

fn note(report: &mut Report, inexact: Option<Problem>) {
    report.inexact = report.inexact.take().or(inexact.map(|problem| problem.to_string()));
}
