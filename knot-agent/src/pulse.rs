//! Tells a home whether anything in the space can have written a file, without reading a directory.
//!
//! A program must run to write, also through a memory map. Linux counts how often each thread has left a CPU, so a
//! thread that sleeps with the same count has not run. The agent itself writes for clients, which counts as use.

use std::{
    fs,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    time::Instant,
};

use knot_protocol::agent::files::Pulse;
use rustix::process::getpid;

use crate::{activity::Activity, processes};

/// Maximum number of threads that are inspected. A space with more has no mark.
const MAX_THREADS: usize = 1_000;

/// Takes the pulse of the space. Reads many files, so call it on a blocking thread.
pub(crate) fn take(activity: &Activity) -> Pulse {
    let mut pulse = Pulse::default();
    pulse.mark = mark(activity.last());
    pulse.idle = activity.idle(Instant::now()).as_secs();
    pulse
}

fn mark(last_use: Instant) -> Option<u64> {
    let (mut hash, mut room, agent) = (DefaultHasher::new(), MAX_THREADS, getpid());
    for process in processes::of_space().ok()?.into_iter().filter(|one| one.id != agent) {
        for thread in fs::read_dir(format!("/proc/{}/task", process.id)).ok()? {
            room = room.checked_sub(1)?;
            let path = thread.ok()?.path().join("status");
            let status = fs::read(&path).ok()?;
            (path, switches(&String::from_utf8_lossy(&status))?).hash(&mut hash);
        }
    }
    let own = fs::read_to_string("/proc/self/stat").ok()?;
    (last_use, faults_of_children(&own)?).hash(&mut hash);
    Some(hash.finish())
}

/// Returns how often a thread has left a CPU; `None` if it is at work, or if the kernel does not count.
fn switches(status: &str) -> Option<u64> {
    let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    let count = |name: &str| field(name)?.parse::<u64>().ok();
    let rests = field("State:")?.starts_with(['S', 'T', 't', 'Z']);
    let all = count("voluntary_ctxt_switches:")? + count("nonvoluntary_ctxt_switches:")?;
    (rests && all > 0).then_some(all)
}

/// Returns `cminflt` of a line of `/proc/<pid>/stat`. Each child that has ended adds to it, however short it was.
fn faults_of_children(line: &str) -> Option<u64> {
    line.rsplit_once(')')?.1.split_ascii_whitespace().nth(8)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_resting_thread_has_a_count() {
        let count = |state: &str, n: u64| {
            let counts = format!("voluntary_ctxt_switches:\t{n}\nnonvoluntary_ctxt_switches:\t{n}");
            switches(&format!("Name:\tState: S\nState:\t{state}\n{counts}\n"))
        };
        assert_eq!(count("S (sleeping)", 2), Some(4));
        assert_eq!(count("S (sleeping)", 0), None);
        assert_eq!(count("R (running)", 2), None);
        assert_eq!(count("D (disk sleep)", 2), None);
    }

    #[test]
    fn the_faults_of_children_are_the_eleventh_field() {
        assert_eq!(faults_of_children("1 (a) b) S 4 5 6 7 8 9 10 11 12"), Some(11));
    }
}
