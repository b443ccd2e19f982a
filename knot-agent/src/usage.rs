//! Measures the resource usage of a space.
//!
//! CPU and memory come from the control group if the agent is the first process of a container, and
//! otherwise from the agent's process tree.

use std::{
    fs, io,
    path::Path,
    time::{Duration, Instant},
};

use crate::processes;

/// Where a container sees its own control group (version 2).
const CGROUP: &str = "/sys/fs/cgroup";

/// CPU time and memory at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    pub(crate) at: Instant,
    pub(crate) cpu: Duration,
    /// The part of `cpu` that the agent itself has used.
    pub(crate) own: Duration,
    /// Memory in bytes.
    pub memory: u64,
}

impl Sample {
    /// Measures now. Reads many files, so call it on a blocking thread.
    ///
    /// # Errors
    /// Fails if `/proc` cannot be listed.
    pub fn take() -> io::Result<Self> {
        let at = Instant::now();
        // For any other process, the control group may include more than the space.
        let is_container_init = std::process::id() == 1;
        let group = is_container_init.then(|| cgroup_usage(Path::new(CGROUP))).flatten();
        let (cpu, memory) = group.map_or_else(process_tree_usage, Ok)?;
        Ok(Self { at, cpu, own: own_cpu().unwrap_or_default(), memory })
    }

    /// Like [`Sample::millicpus_since`], without the agent's own work.
    pub(crate) fn millicpus_of_programs_since(&self, earlier: &Self) -> u64 {
        let cpu = self.cpu.saturating_sub(self.own.saturating_sub(earlier.own));
        Self { cpu, ..*self }.millicpus_since(earlier)
    }

    /// Returns the average CPU usage since an earlier sample, in thousandths of a CPU.
    pub fn millicpus_since(&self, earlier: &Self) -> u64 {
        let passed = self.at.saturating_duration_since(earlier.at).as_millis();
        let used = self.cpu.saturating_sub(earlier.cpu).as_millis();
        u64::try_from((used * 1_000).checked_div(passed).unwrap_or(0)).unwrap_or(u64::MAX)
    }
}

/// Returns CPU time and memory of a control group, without the page cache that the kernel can
/// reclaim at once.
fn cgroup_usage(directory: &Path) -> Option<(Duration, u64)> {
    let field = |file: &str, name: &str| -> Option<u64> {
        let text = fs::read_to_string(directory.join(file)).ok()?;
        text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
    };
    let cpu = Duration::from_micros(field("cpu.stat", "usage_usec ")?);
    let memory = field("memory.current", "")?;
    let cached = field("memory.stat", "inactive_file ").unwrap_or(0);
    Some((cpu, memory.saturating_sub(cached)))
}

/// Returns CPU time and memory of the space's processes, including exited children.
fn process_tree_usage() -> io::Result<(Duration, u64)> {
    let members = processes::of_space()?;
    let ticks: u64 = members.iter().map(|process| process.ticks).sum();
    let pages: u64 = members.iter().map(|process| process.pages).sum();
    let page = u64::try_from(rustix::param::page_size()).unwrap_or(4_096);
    Ok((cpu_time(ticks), pages.saturating_mul(page)))
}

/// Returns the CPU time of the agent without its children: `utime` and `stime`.
fn own_cpu() -> Option<Duration> {
    let line = fs::read_to_string("/proc/self/stat").ok()?;
    let fields = line.rsplit_once(')')?.1.split_ascii_whitespace().skip(11).take(2);
    fields.map(|ticks| ticks.parse::<u64>().ok()).sum::<Option<u64>>().map(cpu_time)
}

fn cpu_time(ticks: u64) -> Duration {
    Duration::from_millis(
        ticks.saturating_mul(1_000) / rustix::param::clock_ticks_per_second().max(1),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_usage_is_computed_between_samples() {
        let earlier = Sample::take().unwrap();
        assert!(earlier.memory > 0);
        let second = Sample { cpu: earlier.cpu + Duration::from_millis(500), ..earlier };
        let later = Sample { at: earlier.at + Duration::from_secs(1), ..second };
        assert_eq!(later.millicpus_since(&earlier), 500);
        assert_eq!(earlier.millicpus_since(&earlier), 0);
    }

    #[test]
    fn cgroup_memory_excludes_the_page_cache() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(cgroup_usage(directory.path()), None);
        for (file, text) in [
            ("cpu.stat", "usage_usec 2000000\nuser_usec 1\n"),
            ("memory.current", "5000\n"),
            ("memory.stat", "anon 1\ninactive_file 1000\n"),
        ] {
            fs::write(directory.path().join(file), text).unwrap();
        }
        assert_eq!(cgroup_usage(directory.path()), Some((Duration::from_secs(2), 4_000)));
    }
}
