//! Resource usage of processes, as Linux reports it.

use std::time::Duration;

use crate::BenchResult;

/// Returns the resident memory of this process, in bytes.
pub(crate) fn resident() -> BenchResult<u64> {
    resident_of("self")
}

/// Returns the resident memory of a process, in bytes.
pub(crate) fn resident_of(pid: &str) -> BenchResult<u64> {
    memory(pid, "VmRSS:")
}

/// Returns the part of a process's resident memory that belongs to no file, in bytes.
pub(crate) fn anonymous_of(pid: &str) -> BenchResult<u64> {
    memory(pid, "RssAnon:")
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

pub(crate) fn megabytes(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / 1e6)
}
