//! The processes of the space, as `/proc` shows them.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use rustix::process::{Pid, Signal};

/// A process, with the fields of `/proc/<pid>/stat` that the agent uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The process id.
    pub id: Pid,
    /// The id of its parent; `None` if that is outside the PID namespace.
    pub parent: Option<Pid>,
    /// Whether it has exited, and only waits for its parent to collect the status.
    pub has_exited: bool,
    /// Whether it has a controlling terminal.
    pub has_terminal: bool,
    /// Whether it ignores SIGTSTP, as every shell with job control does.
    pub controls_jobs: bool,
    /// CPU time in clock ticks, including that of its exited children.
    pub ticks: u64,
    /// Resident memory in pages.
    pub pages: u64,
}

impl Entry {
    /// Returns the process with this id, if it exists.
    pub(crate) fn read(id: Pid) -> Option<Self> {
        parse(&String::from_utf8_lossy(&fs::read(format!("/proc/{id}/stat")).ok()?))
    }

    /// Returns the id of its session's leader; `None` if that is outside the PID namespace.
    pub(crate) fn session(&self) -> Option<Pid> {
        let line = fs::read(format!("/proc/{}/stat", self.id)).ok()?;
        let line = String::from_utf8_lossy(&line);
        pid(line.rsplit_once(')')?.1.split_ascii_whitespace().nth(3)?)
    }

    /// Returns whether the process runs, or waits for a CPU or a disk.
    pub(crate) fn is_busy(&self) -> bool {
        let line = fs::read(format!("/proc/{}/stat", self.id)).unwrap_or_default();
        let line = String::from_utf8_lossy(&line);
        line.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with(['R', 'D']))
    }

    /// Returns whether the process provides a terminal for others, as `tmux` does.
    pub fn provides_terminal(&self) -> bool {
        let files = fs::read_dir(format!("/proc/{}/fd", self.id)).into_iter().flatten().flatten();
        let mut targets = files.filter_map(|file| fs::read_link(file.path()).ok());
        targets.any(|target| target.starts_with("/dev") && target.ends_with("ptmx"))
    }
}

/// Returns whether the agent is process 1 of a PID namespace that `/proc` shows.
pub fn is_init() -> bool {
    std::process::id() == 1 && fs::read_link("/proc/self").is_ok_and(|own| own == Path::new("1"))
}

/// Returns the agent's directory in `/proc`, by a path that other processes can use too.
pub(crate) fn own_directory() -> PathBuf {
    let id = fs::read_link("/proc/self").unwrap_or_else(|_| std::process::id().to_string().into());
    Path::new("/proc").join(id)
}

/// Returns the processes of the space, including the agent: all of its PID namespace if it has its
/// own, and otherwise the agent's descendants.
///
/// # Errors
/// Fails if `/proc` cannot be listed.
pub fn of_space() -> io::Result<Vec<Entry>> {
    let mut all = Vec::new();
    for file in fs::read_dir("/proc")? {
        let name = file?.file_name();
        let Some(id) = name.to_str().and_then(|name| name.parse::<u32>().ok()) else { continue };
        // The process may have exited in the meantime.
        let line = fs::read(format!("/proc/{id}/stat")).unwrap_or_default();
        let line = String::from_utf8_lossy(&line);
        // A helper that reads the space's system is neither use of the space, nor part of its stop.
        let is_other = id != 1 && id != std::process::id();
        let is_helper =
            |one: &Entry| one.parent.is_none() && is_other && line.contains(" (agent) ");
        all.extend(parse(&line).filter(|one| !is_helper(one)));
    }
    Ok(if is_init() { all } else { tree(rustix::process::getpid(), all) })
}

/// Returns the process `root` and its descendants.
fn tree(root: Pid, all: Vec<Entry>) -> Vec<Entry> {
    let mut children: BTreeMap<i32, Vec<Entry>> = BTreeMap::new();
    let mut tree = Vec::new();
    for entry in all {
        match entry.parent {
            _ if entry.id == root => tree.push(entry),
            parent => children.entry(Pid::as_raw(parent)).or_default().push(entry),
        }
    }
    let mut at = 0;
    while let Some(parent) = tree.get(at) {
        tree.extend(children.remove(&parent.id.as_raw_pid()).unwrap_or_default());
        at += 1;
    }
    tree
}

/// Parses a line of `/proc/<pid>/stat`. The program's name may contain spaces and brackets, so the
/// fields are counted from the last bracket.
fn parse(line: &str) -> Option<Entry> {
    let fields: Vec<&str> = line.rsplit_once(')')?.1.split_ascii_whitespace().collect();
    // The numbers are those of proc_pid_stat(5).
    let field = |number: usize| fields.get(number - 3).copied();
    let count = |number: usize| field(number)?.parse::<u64>().ok();
    Some(Entry {
        id: pid(line.split_once(' ')?.0)?,
        parent: pid(field(4)?),
        // If only the first thread has exited, the state is the same.
        has_exited: matches!(field(3)?, "Z" | "X") && count(20)? <= 1,
        has_terminal: field(7)? != "0",
        controls_jobs: count(33)? & (1 << (Signal::TSTP.as_raw() - 1)) != 0,
        ticks: (14..=17).map(count).sum::<Option<u64>>()?,
        pages: count(24)?,
    })
}

fn pid(text: &str) -> Option<Pid> {
    text.parse().ok().filter(|id| *id > 0).and_then(Pid::from_raw)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(id: i32, parent: i32) -> String {
        format!(
            "{id} (a) R 1 (b) S {parent} 77 77 34816 -1 4194560 1 2 3 4 10 20 30 40 20 0 1 0 424242 \
             9 7 9 0 0 0 0 0 0 0 3670020 0"
        )
    }

    #[test]
    fn program_names_do_not_break_the_parsing_of_stat_lines() {
        let entry = parse(&line(77, 5)).unwrap();
        assert_eq!((entry.id.as_raw_pid(), Pid::as_raw(entry.parent)), (77, 5));
        assert_eq!((entry.ticks, entry.pages), (100, 7));
        assert!(entry.has_terminal && entry.controls_jobs && !entry.has_exited);
        assert_eq!(parse("77 (x) S 5"), None);
    }

    #[test]
    fn a_tree_has_only_descendants() {
        let all = [(1, 0), (9, 8), (5, 1), (6, 1), (8, 5)];
        let all = all.map(|(id, parent)| parse(&line(id, parent)).unwrap());
        let found = tree(Pid::from_raw(5).unwrap(), all.into());
        assert_eq!(found.iter().map(|one| one.id.as_raw_pid()).collect::<Vec<_>>(), [5, 8, 9]);
    }
}
