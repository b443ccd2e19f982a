//! Resource usage of processes, as Linux reports it.

use std::{collections::BTreeMap, fmt, path::PathBuf, time::Duration};

use crate::BenchResult;

/// The memory of a process, in bytes.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Memory {
    /// `RssAnon`: the resident memory that belongs to no file. Targets count this.
    pub(crate) own: u64,
    /// `VmRSS`: also the pages of the program's file, which the kernel can drop.
    pub(crate) resident: u64,
}

impl Memory {
    pub(crate) fn of(pid: &str) -> BenchResult<Self> {
        Ok(Self { own: memory(pid, "RssAnon:")?, resident: memory(pid, "VmRSS:")? })
    }
}

impl fmt::Display for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({} with mapped files)", megabytes(self.own), megabytes(self.resident))
    }
}

/// Returns [`Memory::own`] of this process.
pub(crate) fn own_memory() -> BenchResult<u64> {
    Ok(Memory::of("self")?.own)
}

/// Returns the most resident memory that a process has had since the last call, in bytes.
pub(crate) fn take_peak(pid: &str) -> BenchResult<u64> {
    let peak = memory(pid, "VmHWM:")?;
    std::fs::write(format!("/proc/{pid}/clear_refs"), "5")?;
    Ok(peak)
}

fn memory(pid: &str, field: &str) -> BenchResult<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let kilobytes: u64 =
        line.and_then(|line| line.split_whitespace().next()).ok_or("no size of memory")?.parse()?;
    Ok(kilobytes << 10)
}

/// Returns the CPU time of this process, user and system, with a resolution of 10 ms.
pub(crate) fn cpu_time() -> BenchResult<Duration> {
    cpu_time_of("self")
}

/// Returns the CPU time of a process, like [`cpu_time`].
pub(crate) fn cpu_time_of(pid: &str) -> BenchResult<Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, fields) = stat.rsplit_once(')').ok_or("no name in stat")?;
    let ticks = fields.split_whitespace().skip(11).take(2);
    let ticks = ticks.map(str::parse::<u64>).sum::<Result<u64, _>>()?;
    Ok(Duration::from_millis(ticks * 10))
}

/// The CPU time of a process to the nanosecond. Linux forgets that of a thread which ends, so this takes samples.
pub(crate) struct ThreadTimes {
    directory: PathBuf,
    /// The last time of each thread, by its directory.
    last: BTreeMap<PathBuf, Duration>,
    before: Duration,
}

impl ThreadTimes {
    /// Begins to count.
    pub(crate) fn of(pid: &str) -> BenchResult<Self> {
        let directory = PathBuf::from(format!("/proc/{pid}/task"));
        let mut times = Self { directory, last: BTreeMap::new(), before: Duration::ZERO };
        times.sample()?;
        times.before = times.used();
        if times.before.is_zero() {
            return Err("cannot measure threads: this kernel has no `schedstat`".into());
        }
        Ok(times)
    }

    pub(crate) fn sample(&mut self) -> BenchResult<()> {
        for thread in std::fs::read_dir(&self.directory)? {
            let thread = thread?.path();
            // The thread may have ended by now.
            let text = std::fs::read_to_string(thread.join("schedstat")).unwrap_or_default();
            if let Some(nanoseconds) = text.split_whitespace().next() {
                self.last.insert(thread, Duration::from_nanos(nanoseconds.parse()?));
            }
        }
        Ok(())
    }

    /// Returns the time of all threads, from the first sample to the last.
    pub(crate) fn used(&self) -> Duration {
        self.last.values().sum::<Duration>().saturating_sub(self.before)
    }
}

pub(crate) fn megabytes(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / 1e6)
}
