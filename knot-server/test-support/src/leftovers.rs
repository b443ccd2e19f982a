//! Kills the processes of spaces, which outlive the servers that a test kills.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use rustix::{
    process::{Gid, Pid, PidfdFlags, Signal, Uid, geteuid, pidfd_open, pidfd_send_signal},
    thread::{set_thread_res_gid, set_thread_res_uid},
};

/// How long to keep killing: a process may start others before it is killed.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// Kills the remaining space processes below a directory on drop, so also after a failed assertion.
/// By then, the servers must have ended, and the directory must still exist.
#[derive(Debug)]
pub struct Leftovers(PathBuf);

impl Leftovers {
    pub fn below(directory: &Path) -> Self {
        Self(directory.to_owned())
    }
}

impl Drop for Leftovers {
    fn drop(&mut self) {
        kill_all_below(&self.0);
    }
}

/// Returns the processes of spaces below a directory. The environment of such a process has
/// `KNOT_INSTANCE` and names the directory, or its executable is in the directory.
pub fn processes_below(directory: &Path) -> Vec<Pid> {
    let pids = fs::read_dir("/proc").unwrap().flatten().filter_map(|process| {
        let pid = Pid::from_raw(process.file_name().to_str()?.parse().ok()?)?;
        is_below(pid, directory).then_some(pid)
    });
    pids.collect()
}

/// Kills all processes of spaces below a directory, and waits until none is left.
pub fn kill_all_below(directory: &Path) {
    let started = Instant::now();
    loop {
        let remaining = processes_below(directory);
        if remaining.is_empty() {
            return;
        }
        if started.elapsed() > KILL_TIMEOUT {
            // A second panic would hide the first.
            eprintln!("processes {remaining:?} below {} could not be killed", directory.display());
            return;
        }
        for pid in remaining {
            // Open first, then check again: the kernel may have reused the process id.
            if let Ok(pidfd) = pidfd_open(pid, PidfdFlags::empty())
                && is_below(pid, directory)
            {
                pidfd_send_signal(&pidfd, Signal::KILL).ok();
            }
        }
        std::thread::park_timeout(Duration::from_millis(5));
    }
}

fn is_below(pid: Pid, directory: &Path) -> bool {
    let process = PathBuf::from(format!("/proc/{}", pid.as_raw_nonzero()));
    // A zombie has no executable.
    let Ok(program) = inspect(&process, || fs::read_link(process.join("exe"))) else {
        return false;
    };
    let environment = environment_of(&process);
    let text = String::from_utf8_lossy(&environment);
    let in_environment =
        text.contains("KNOT_INSTANCE=") && text.contains(directory.to_str().unwrap());
    in_environment || program.starts_with(directory)
}

/// Returns the environment of the process with this directory in `/proc`; nothing if it is hidden.
pub fn environment_of(process: &Path) -> Vec<u8> {
    inspect(process, || fs::read(process.join("environ"))).unwrap_or_default()
}

/// Reads something about a process. Root in a container may inspect only its own processes, so it tries
/// again in a thread that has the user of the process.
fn inspect<T: Send>(process: &Path, read: impl Fn() -> io::Result<T> + Sync) -> io::Result<T> {
    match read() {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied && geteuid().is_root() => {
            let owner = fs::metadata(process)?;
            let (user, group) = (Uid::from_raw(owner.uid()), Gid::from_raw(owner.gid()));
            let as_owner = || {
                set_thread_res_gid(group, group, group)?;
                set_thread_res_uid(user, user, user)?;
                read()
            };
            std::thread::scope(|scope| scope.spawn(as_owner).join().unwrap())
        }
        result => result,
    }
}
