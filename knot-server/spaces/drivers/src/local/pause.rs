//! Suspends the processes of a space with signals. A file names them, so that a server that was killed can resume them.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use rustix::process::Signal;

use super::{
    files::read_json,
    process::{MAX_KILL_ROUNDS, Process, Traits, related_processes},
};

/// How long a process may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a pause waits for a process that sleeps in the kernel. After `vfork`, only its child can wake it.
const SLEEP_TIMEOUT: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_micros(200);

/// Processes that continue when this is dropped.
pub(super) struct Paused {
    /// Parents first.
    processes: Vec<Process>,
    file: PathBuf,
}

impl Drop for Paused {
    fn drop(&mut self) {
        // Children first, or a shell would find its job suspended.
        for opened in self.processes.iter().rev().filter_map(|one| one.open().ok().flatten()) {
            opened.signal(Signal::CONT).ok();
        }
        fs::remove_file(&self.file).ok();
    }
}

/// Resumes the processes of a pause that has not ended.
pub(super) fn resume(file: &Path) {
    if let Ok(Some(processes)) = read_json(file) {
        drop(Paused { processes, file: file.to_owned() });
    }
}

/// Suspends `main` and all related processes, and waits until they stand still. Those that a user has suspended stay so.
pub(super) fn pause(
    main: Option<&Process>,
    traits: &Traits<'_>,
    file: &Path,
) -> io::Result<Paused> {
    resume(file);
    let mut paused = Paused { processes: Vec::new(), file: file.to_owned() };
    let (mut known, mut seen) = (BTreeSet::from_iter(main.cloned()), BTreeSet::new());
    for _ in 0..MAX_KILL_ROUNDS {
        known = related_processes(known, traits)?;
        let mut new = Vec::from_iter(known.difference(&seen).cloned());
        if new.is_empty() {
            return Ok(paused);
        }
        seen.extend(new.iter().cloned());
        // A suspended process can have threads that have ended.
        new.retain(|process| !process.states().iter().all(|state| b"TZX".contains(state)));
        new.sort_by_key(Process::age);
        paused.processes.extend(new.iter().cloned());
        // The file need not survive a power cut, because the processes do not.
        let draft = file.with_added_extension("new");
        fs::write(&draft, serde_json::to_vec(&paused.processes)?)?;
        fs::rename(draft, file)?;
        // One after the other, so that no parent sees its child stop.
        new.iter().try_for_each(suspend)?;
    }
    Err(io::Error::other("it keeps starting processes; stop the space"))
}

fn suspend(process: &Process) -> io::Result<()> {
    let Some(opened) = process.open()? else { return Ok(()) };
    opened.signal(Signal::STOP)?;
    let began = Instant::now();
    loop {
        let mut states = process.states();
        states.retain(|state| {
            !b"TtZXx".contains(state) && (*state != b'D' || began.elapsed() < SLEEP_TIMEOUT)
        });
        if states.is_empty() {
            return Ok(());
        }
        if began.elapsed() > STOP_TIMEOUT {
            return Err(io::Error::other(format!("process {} does not stand still", process.id())));
        }
        thread::park_timeout(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use knot_engine::INSTANCE_VARIABLE;

    use super::*;

    #[test]
    fn the_next_server_resumes_a_pause_but_not_a_job_that_its_user_has_suspended() {
        let (directory, mark) = (tempfile::tempdir().unwrap(), uuid::Uuid::new_v4().to_string());
        let start =
            |_| Command::new("sleep").arg("600").env(INSTANCE_VARIABLE, &mark).spawn().unwrap();
        let children = [(); 2].map(start);
        let [running, job] =
            children.each_ref().map(|child| Process::of(child.id()).unwrap().unwrap());
        suspend(&job).unwrap();
        let file = directory.path().join("paused.json");
        std::mem::forget(
            pause(Some(&running), &Traits { mark: &mark, user: None }, &file).unwrap(),
        );
        let during = [running.states(), job.states()];
        resume(&file);
        let after = [running.states(), job.states()].map(|states| states == b"T");
        for mut child in children {
            child.kill().unwrap();
            child.wait().unwrap();
        }
        assert_eq!(
            (during, after, file.exists()),
            ([b"T".to_vec(), b"T".to_vec()], [false, true], false)
        );
    }
}
