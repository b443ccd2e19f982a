//! The files of journals: a directory for each space, with lines of JSON.
//!
//! Each section has its own limit, so that many commands cannot displace a push. Of a long section, the beginning and
//! the end remain: one file is filled once, and two are rotated.
//!
//! The copies of each other server have the same form, and limits of their own, in `copies/SERVER`.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    fs::{self, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    str::FromStr,
};

use knot_core::{
    id::{Id, ServerId},
    model::Space,
};

use super::line::{Kind, Line};

/// The size from which a file gets no further line, in bytes.
const PART_SIZE: u64 = 256 << 10;
/// The directory with the copies of other servers' lines.
const COPIES: &str = "copies";

/// The lines of one server about one space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Part {
    pub(super) space: Id<Space>,
    /// `None` for this server.
    pub(super) writer: Option<ServerId>,
}

pub(super) struct Store {
    directory: PathBuf,
    /// The gaps that failed writes have left, until they can be written themselves.
    gaps: BTreeMap<Id<Space>, Line>,
}

impl Store {
    pub(super) fn new(directory: PathBuf) -> Self {
        Self { directory, gaps: BTreeMap::new() }
    }

    pub(super) fn append(&mut self, space: Id<Space>, line: &Line) {
        let gap = self.gaps.remove(&space);
        let written = gap.iter().chain([line]).try_for_each(|line| self.write(space, line));
        if let Err(error) = written {
            if gap.is_none() {
                tracing::warn!(%space, %error, "storing a space's journal failed");
            }
            self.gaps.insert(space, line.gap());
        }
    }

    fn write(&self, space: Id<Space>, line: &Line) -> io::Result<()> {
        let section = match line.kind {
            Kind::Base => "base",
            Kind::Command | Kind::Input | Kind::End => "commands",
            Kind::File => "files",
            Kind::Host => "hosts",
            Kind::RefusedHost | Kind::RefusedPush => "refusals",
            Kind::Push => "pushes",
            Kind::Upload => "uploads",
            Kind::Gap => "gap",
        };
        let directory = self.directory.join(space.to_string());
        let [first, older, last] = [1, 2, 3].map(|n| directory.join(format!("{section}.{n}")));
        let [first_size, last_size] =
            [&first, &last].map(|path| fs::metadata(path).map_or(0, |file| file.len()));
        if matches!(line.kind, Kind::Base | Kind::Gap) && first_size > 0 {
            return Ok(());
        }
        if last_size >= PART_SIZE {
            if older.exists() {
                self.write(space, &line.gap())?;
            }
            fs::rename(&last, older)?;
        }
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        let path = if first_size < PART_SIZE { first } else { last };
        // The line break comes first, so that an interrupted write damages no later line.
        let json = format!("\n{}", serde_json::to_string(line)?);
        OpenOptions::new()
            .append(true)
            .create(true)
            .mode(0o600)
            .open(path)?
            .write_all(json.as_bytes())
    }

    /// Returns the lines of a space, each section in its order. A damaged line becomes a gap.
    pub(super) fn read(&self, space: Id<Space>) -> io::Result<Vec<Line>> {
        let mut lines = Vec::from_iter(self.gaps.get(&space).cloned());
        let files = match fs::read_dir(self.directory.join(space.to_string())) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(lines),
            files => files?,
        };
        let mut paths = files.map(|file| Ok(file?.path())).collect::<io::Result<Vec<_>>>()?;
        paths.sort();
        for path in paths {
            let bytes = fs::read(path)?;
            let all = bytes.split(|byte| *byte == b'\n').filter(|json| !json.is_empty());
            lines.extend(all.map(|json| serde_json::from_slice::<Line>(json).unwrap_or_default()));
        }
        Ok(lines)
    }

    /// Returns each part that has files.
    pub(super) fn parts(&self) -> BTreeSet<Part> {
        let mut parts = BTreeSet::new();
        for writer in self.writers().into_iter().map(Some).chain([None]) {
            let directory =
                writer.map_or_else(|| self.directory.clone(), |id| self.copy(id).directory);
            parts.extend(named_in(&directory).into_iter().map(|space| Part { space, writer }));
        }
        parts
    }

    pub(super) fn read_part(&self, Part { space, writer }: Part) -> io::Result<Vec<Line>> {
        writer.map_or_else(|| self.read(space), |writer| self.copy(writer).read(space))
    }

    /// Adds the lines that this server lacks to its copy of a server's lines. Its own can return to it.
    pub(super) fn keep(
        &self,
        writer: ServerId,
        space: Id<Space>,
        lines: &[Line],
    ) -> io::Result<()> {
        let copy = self.copy(writer);
        let known: HashSet<Line> = copy.read(space)?.into_iter().chain(self.read(space)?).collect();
        let mut new = lines.iter().filter(|line| !known.contains(*line));
        new.try_for_each(|line| copy.write(space, line))
    }

    /// Returns the stores with the copies of other servers.
    pub(super) fn copies(&self) -> Vec<Self> {
        self.writers().into_iter().map(|writer| self.copy(writer)).collect()
    }

    fn writers(&self) -> Vec<ServerId> {
        named_in(&self.directory.join(COPIES)).into_iter().map(ServerId).collect()
    }

    fn copy(&self, writer: ServerId) -> Self {
        Self::new(self.directory.join(COPIES).join(writer.0.to_string()))
    }

    pub(super) fn remove_if(&mut self, is_gone: &dyn Fn(Id<Space>) -> bool) {
        self.copies().iter_mut().for_each(|copy| copy.remove_if(is_gone));
        self.gaps.retain(|space, _| !is_gone(*space));
        for entry in fs::read_dir(&self.directory).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().parse::<Id<Space>>().is_ok_and(is_gone)
                && let Err(error) = fs::remove_dir_all(entry.path())
            {
                tracing::warn!(journal = %entry.path().display(), %error, "removing a journal failed");
            }
        }
    }
}

/// Returns the ids that name the entries of a directory.
fn named_in<T: FromStr>(directory: &Path) -> Vec<T> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_commands_leave_a_gap_and_displace_nothing_else() {
        let directory = tempfile::tempdir().unwrap();
        let (mut store, space) = (Store::new(directory.path().to_owned()), Id::default());
        let line =
            |kind, text: &str| Line::default().with(kind, text.to_owned(), "x".repeat(4_000), "");
        for (kind, text) in [(Kind::Base, "first"), (Kind::Base, "second"), (Kind::Push, "fix")] {
            store.append(space, &line(kind, text));
        }
        for n in 0..400 {
            store.append(space, &line(Kind::Command, &n.to_string()));
        }
        let lines = store.read(space).unwrap();
        let has = |text: &str| lines.iter().any(|line| line.text == text);
        assert!(["first", "fix", "0", "399"].into_iter().all(has) && !has("second"));
        assert!(lines.len() < 200 && lines.iter().any(|line| line.kind == Kind::Gap));
        store.remove_if(&|_| true);
        assert!(store.read(space).unwrap().is_empty());
    }

    #[test]
    fn a_copy_only_grows_and_goes_with_its_space() {
        let directory = tempfile::tempdir().unwrap();
        let (mut store, space) = (Store::new(directory.path().to_owned()), Id::default());
        let lines = ["a", "b", "c"]
            .map(|text| Line::default().with(Kind::Push, text.to_owned(), String::new(), ""));
        for part in [&lines[..2], &lines[1..], &lines[..1]] {
            store.keep(ServerId::default(), space, part).unwrap();
        }
        let part = Part { space, writer: Some(ServerId::default()) };
        assert_eq!(store.parts(), BTreeSet::from([part]));
        assert!(store.read(space).unwrap().is_empty());
        let own = [Line::default().with(Kind::Push, "own".to_owned(), String::new(), "")];
        store.append(space, &own[0]);
        store.keep(ServerId::default(), space, &own).unwrap();
        assert_eq!(store.read_part(part).unwrap(), lines);
        store.remove_if(&|_| true);
        assert!(store.copies()[0].read(space).unwrap().is_empty());
    }
}
