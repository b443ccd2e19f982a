//! Identifies processes so precisely that a later process with the same id is never mistaken for an
//! earlier one.
//!
//! The kernel reuses process ids. Together with the boot id and the start time since the boot, a
//! process id is unique. Before a process gets a signal, it is opened as a descriptor, and then
//! checked again.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::fd::OwnedFd,
    path::Path,
    sync::OnceLock,
    time::Duration,
};

use knot_engine::INSTANCE_VARIABLE;
use rustix::{
    io::Errno,
    process::{Pid, PidfdFlags, Signal, getuid, pidfd_open, pidfd_send_signal},
};
use serde::{Deserialize, Serialize};
use tokio::io::{Interest, unix::AsyncFd};

use super::invocation;

/// How often to look for remaining processes of a space and kill them, before giving up.
pub(super) const MAX_KILL_ROUNDS: u32 = 20;

/// A process, identified uniquely.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Process {
    id: u32,
    /// The start time, in clock ticks since the boot.
    began: u64,
    /// The id of the boot from which the ticks count.
    boot: String,
}

struct Stat {
    has_exited: bool,
    parent: u32,
    began: u64,
}

impl Process {
    /// Returns the process that has this id now, if there is one.
    pub(super) fn of(id: u32) -> io::Result<Option<Self>> {
        let boot = boot()?;
        Ok(read_stat(id)?.map(|stat| Self { id, began: stat.began, boot }))
    }

    pub(super) fn id(&self) -> u32 {
        self.id
    }

    /// Returns a key that sorts parents before their children.
    pub(super) fn age(&self) -> (u64, u32) {
        (self.began, self.id)
    }

    /// Returns the letters for the states of its threads, as `ps` shows them.
    pub(super) fn states(&self) -> Vec<u8> {
        let threads =
            fs::read_dir(format!("/proc/{}/task", self.id)).into_iter().flatten().flatten();
        let state = |line: Vec<u8>| line.rsplit(|byte| *byte == b')').next()?.get(1).copied();
        threads.filter_map(|thread| state(fs::read(thread.path().join("stat")).ok()?)).collect()
    }

    /// Returns whether the process still runs. A zombie does not run.
    pub(super) fn is_alive(&self) -> io::Result<bool> {
        Ok(boot()? == self.boot
            && read_stat(self.id)?.is_some_and(|stat| stat.began == self.began && !stat.has_exited))
    }

    /// Opens the process; returns `None` if it has ended.
    pub(super) fn open(&self) -> io::Result<Option<OpenProcess>> {
        // This fails if the id now belongs to a thread.
        let process = self.open_child();
        // The id of an open process is not reused, so this checks the same process.
        if self.is_alive()? { process } else { Ok(None) }
    }

    /// Opens a child that was not waited for, even if it has ended: its id is not reused yet.
    pub(super) fn open_child(&self) -> io::Result<Option<OpenProcess>> {
        let Some(id) = i32::try_from(self.id).ok().and_then(Pid::from_raw) else { return Ok(None) };
        match pidfd_open(id, PidfdFlags::NONBLOCK) {
            Err(Errno::SRCH) => Ok(None),
            opened => Ok(Some(OpenProcess(opened?))),
        }
    }
}

/// An open process: signals reach it or nothing.
pub(super) struct OpenProcess(OwnedFd);

impl OpenProcess {
    pub(super) fn signal(&self, signal: Signal) -> io::Result<()> {
        match pidfd_send_signal(&self.0, signal) {
            Err(Errno::SRCH) => Ok(()),
            sent => Ok(sent?),
        }
    }

    /// Waits for the process to end, whoever its parent is.
    #[expect(
        deprecated,
        reason = "the replacement is unsafe, for types that may close their descriptor; this one \
                  is owned, and closed after the wait"
    )]
    pub(super) async fn ended(self) -> io::Result<()> {
        AsyncFd::with_interest(self.0, Interest::READABLE)?.readable().await.map(drop)
    }

    /// Returns whether the process ended in time.
    async fn ended_within(self, timeout: Duration) -> io::Result<bool> {
        tokio::time::timeout(timeout, self.ended())
            .await
            .map_or(Ok(false), |end| end.map(|()| true))
    }
}

/// How the processes of an instance can be recognised, in addition to their parents.
pub(super) struct Traits<'a> {
    /// The value of [`INSTANCE_VARIABLE`]. A process can remove it.
    pub(super) mark: &'a str,
    /// The Unix user that the space has for itself, if there is one.
    pub(super) user: Option<u32>,
}

/// Returns the launcher of an instance. If the instance is not isolated, returns its agent, whose
/// program is below `directory`.
pub(super) fn find(traits: &Traits<'_>, directory: &Path) -> io::Result<Option<Process>> {
    let boot = boot()?;
    let mut found = Vec::new();
    for (id, stat) in all()? {
        if stat.has_exited {
            continue;
        }
        let is_launcher = is_launcher(id, traits)?;
        let program = fs::read_link(format!("/proc/{id}/exe"));
        let is_agent = program.is_ok_and(|program| program.starts_with(directory))
            && is_marked(id, traits.mark)?;
        if is_launcher || is_agent {
            // An agent may start itself again. The oldest process is the right one.
            let rank = (!is_launcher, stat.began);
            found.push((rank, Process { id, began: stat.began, boot: boot.clone() }));
        }
    }
    Ok(found.into_iter().min_by_key(|(rank, _)| *rank).map(|(_, process)| process))
}

/// Stops an instance: `main`, which is its agent or launcher, and all related processes. Sends
/// SIGTERM to `main`, which reaches the agent, and the agent stops its own children. Then sends
/// SIGKILL to everything that is left. Returns the ids of the survivors.
pub(super) async fn end(
    main: Option<&Process>,
    traits: &Traits<'_>,
    grace: Duration,
    kill_timeout: Duration,
) -> io::Result<Vec<u32>> {
    // Read this first: once the agent has ended, its children have another parent.
    let mut processes = related_processes(main.into_iter().cloned().collect(), traits)?;
    if let Some(opened) = main.map(Process::open).transpose()?.flatten() {
        opened.signal(Signal::TERM)?;
        opened.ended_within(grace).await?;
    }
    for _ in 0..MAX_KILL_ROUNDS {
        processes = related_processes(processes, traits)?;
        if processes.is_empty() {
            return Ok(Vec::new());
        }
        let mut waited = Vec::new();
        for process in &processes {
            if let Some(opened) = process.open()? {
                // A process of another user cannot be killed. It is reported as a survivor.
                if opened.signal(Signal::KILL).is_ok() {
                    waited.push(opened);
                }
            }
        }
        for opened in waited {
            if !opened.ended_within(kill_timeout).await? {
                return survivors(processes, traits);
            }
        }
    }
    survivors(processes, traits)
}

fn survivors(processes: BTreeSet<Process>, traits: &Traits<'_>) -> io::Result<Vec<u32>> {
    Ok(related_processes(processes, traits)?.iter().map(Process::id).collect())
}

/// Returns the live processes among `known`, all their descendants, and all processes with the
/// traits of the instance.
pub(super) fn related_processes(
    known: BTreeSet<Process>,
    traits: &Traits<'_>,
) -> io::Result<BTreeSet<Process>> {
    let boot = boot()?;
    let mut alive = all()?;
    alive.retain(|_, stat| !stat.has_exited);
    let mut ids: BTreeSet<u32> = known
        .into_iter()
        .filter(|process| process.boot == boot)
        .filter(|process| alive.get(&process.id).is_some_and(|stat| stat.began == process.began))
        .map(|process| process.id)
        .collect();
    for id in alive.keys() {
        let has_user = match traits.user {
            Some(user) => origin(*id)?.is_some_and(|origin| origin.user == user),
            None => false,
        };
        if has_user || is_marked(*id, traits.mark)? {
            ids.insert(*id);
        }
    }
    loop {
        let is_new = |id: &u32, stat: &Stat| ids.contains(&stat.parent) && !ids.contains(id);
        let children: Vec<u32> =
            alive.iter().filter(|(id, stat)| is_new(id, stat)).map(|(id, _)| *id).collect();
        if children.is_empty() {
            break;
        }
        ids.extend(children);
    }
    Ok(ids
        .into_iter()
        .filter_map(|id| Some(Process { id, began: alive.get(&id)?.began, boot: boot.clone() }))
        .collect())
}

/// Returns the kernel's version, for users.
pub(super) fn kernel() -> io::Result<String> {
    boot()?;
    Ok(format!("Linux {}", fs::read_to_string("/proc/sys/kernel/osrelease")?.trim()))
}

fn boot() -> io::Result<String> {
    static BOOT: OnceLock<String> = OnceLock::new();
    if let Some(boot) = BOOT.get() {
        return Ok(boot.clone());
    }
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    Ok(BOOT.get_or_init(|| boot.trim().to_owned()).clone())
}

/// Returns all visible processes. A process that cannot be read must not be taken for ended, so
/// this fails instead.
fn all() -> io::Result<BTreeMap<u32, Stat>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir("/proc")? {
        let Some(id) = entry?.file_name().to_str().and_then(|name| name.parse().ok()) else {
            continue;
        };
        all.extend(read_stat(id)?.map(|stat| (id, stat)));
    }
    Ok(all)
}

fn is_marked(id: u32, mark: &str) -> io::Result<bool> {
    // Release `0fe145f` gave the variable the second name.
    let expected = [INSTANCE_VARIABLE, "KNOT_RUN"].map(|name| format!("{name}={mark}"));
    match read(id, "environ") {
        // The process belongs to another user, or hides its environment.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(false),
        all => Ok(all?
            .unwrap_or_default()
            .split(|byte| *byte == 0)
            .any(|variable| expected.iter().any(|one| variable == one.as_bytes()))),
    }
}

/// Returns whether a process is the launcher of an instance: its arguments say so, and no process
/// of a space can pretend that. Unlike the environment, every user can read the arguments.
fn is_launcher(id: u32, traits: &Traits<'_>) -> io::Result<bool> {
    let arguments = read(id, "cmdline")?.unwrap_or_default();
    let mut arguments = arguments.split(|byte| *byte == 0).skip(1);
    if arguments.next() != Some(invocation::ARGUMENT.as_bytes())
        || arguments.next() != Some(traits.mark.as_bytes())
    {
        return Ok(false);
    }
    let users = [Some(getuid().as_raw()), traits.user];
    Ok(origin(id)?.is_some_and(|origin| !origin.is_nested && users.contains(&Some(origin.user))))
}

/// Where a process comes from.
#[derive(Debug, PartialEq, Eq)]
struct Origin {
    user: u32,
    /// Whether it is in a PID namespace below that of this process.
    is_nested: bool,
}

fn origin(id: u32) -> io::Result<Option<Origin>> {
    let status = read(id, "status")?;
    Ok(status.and_then(|status| parse_origin(&String::from_utf8_lossy(&status))))
}

/// Parses the content of `/proc/<pid>/status`.
fn parse_origin(status: &str) -> Option<Origin> {
    let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name));
    let user = field("Uid:")?.split_ascii_whitespace().next()?.parse().ok()?;
    let ids = field("NSpid:").map_or(1, |ids| ids.split_ascii_whitespace().count());
    Some(Origin { user, is_nested: ids > 1 })
}

fn read_stat(id: u32) -> io::Result<Option<Stat>> {
    let Some(line) = read(id, "stat")? else { return Ok(None) };
    let line = String::from_utf8_lossy(&line);
    let stat = parse(&line).ok_or_else(|| io::Error::other(format!("/proc/{id}/stat: {line}")))?;
    Ok(Some(stat))
}

/// Reads a file about a process; `None` if the process has ended.
fn read(id: u32, file: &str) -> io::Result<Option<Vec<u8>>> {
    match fs::read(format!("/proc/{id}/{file}")) {
        Err(error) if has_ended(&error) => Ok(None),
        content => content.map(Some),
    }
}

fn has_ended(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound
        || error.raw_os_error() == Some(Errno::SRCH.raw_os_error())
}

/// Parses a line of `/proc/<pid>/stat`. The program's name is in parentheses, and may itself
/// contain parentheses and spaces. So fields are counted from the last parenthesis.
fn parse(line: &str) -> Option<Stat> {
    let mut fields = line.rsplit_once(')')?.1.split_ascii_whitespace();
    let state = fields.next()?;
    let parent = fields.next()?.parse().ok()?;
    // The 22nd field of the line, counting the two before the parenthesis.
    let began = fields.nth(17)?.parse().ok()?;
    Some(Stat { has_exited: matches!(state, "Z" | "X" | "x"), parent, began })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stat_line_is_parsed_whatever_the_program_is_called() {
        let line = "77 (a) R 1 (b) S 5 77 77 0 -1 4194560 1 2 3 4 5 6 7 8 20 0 1 0 424242 9 9";
        let stat = parse(line).unwrap();
        assert_eq!((stat.has_exited, stat.parent, stat.began), (false, 5, 424_242));
        assert!(parse("77 (x) S 5").is_none());
    }

    #[test]
    fn a_process_in_a_space_is_not_taken_for_a_launcher() {
        let status = "Name:\tknot-server\nUid:\t7\t0\t0\t0\nNSpid:\t42\n";
        assert_eq!(parse_origin(status), Some(Origin { user: 7, is_nested: false }));
        let inside = status.replace("42", "42\t1");
        assert_eq!(parse_origin(&inside), Some(Origin { user: 7, is_nested: true }));
        assert_eq!(parse_origin(""), None);
    }

    #[test]
    fn a_reused_process_id_is_not_mistaken_for_the_earlier_process() {
        let me = Process::of(std::process::id()).unwrap().unwrap();
        assert!(me.is_alive().unwrap() && me.open().unwrap().is_some());
        let earlier = Process { began: me.began - 1, ..me.clone() };
        let before_the_boot = Process { boot: "another".to_owned(), ..me };
        for other in [earlier, before_the_boot] {
            assert!(!other.is_alive().unwrap() && other.open().unwrap().is_none());
        }
    }

    #[test]
    fn a_process_has_ended_if_its_id_now_belongs_to_a_thread() {
        let check = || {
            let id = rustix::thread::gettid().as_raw_nonzero().get().cast_unsigned();
            let earlier = Process { id, began: 0, boot: "another".to_owned() };
            assert!(earlier.open().unwrap().is_none());
        };
        std::thread::spawn(check).join().unwrap();
    }
}
