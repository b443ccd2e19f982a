//! The pauses of a large space for its backups, as a program in the space sees them.

use std::{fs, path::Path, time::Duration};

use super::site::{HOME, Site};
use crate::{
    BenchResult,
    table::{self, Aim, Figure},
};

/// Wakes up every 10 ms, and appends to a file at every n-th time. Prints the longest time between two, in microseconds.
const WATCH: &str = r#"
import os, sys, time
file, (seconds, every) = os.open("log", os.O_CREAT | os.O_WRONLY | os.O_APPEND, 0o644), map(int, sys.argv[1:])
times = [time.monotonic()]
while times[-1] < times[0] + seconds:
    time.sleep(0.01)
    if len(times) % every == 0: os.write(file, b"a line of text\n")
    times.append(time.monotonic())
print(int(max(b - a for a, b in zip(times, times[1:])) * 1e6))
"#;
/// A user saves a file at every n-th of these times, which is about every eight seconds.
const EDITS: usize = 800;
const AIM: Duration = Duration::from_millis(200);

pub(super) async fn measure([files, seconds]: [usize; 2]) -> BenchResult<()> {
    println!("Pauses of a space with {files} files, for three times {seconds} s");
    let site = Site::start()?;
    site.add_tree(files).await?;
    let watch = |every: usize| -> BenchResult<Duration> {
        let script = format!("/usr/bin/python3 -c '{WATCH}' {seconds} {every}");
        Ok(Duration::from_micros(site.shell("bench", &script)?.trim().parse()?))
    };
    let pauses = || -> BenchResult<usize> {
        let log = fs::read_to_string(Path::new(site.0.field(HOME, "data")).join("server.log"))?;
        Ok(log.matches("space paused for a copy").count())
    };
    let peer = ("Without keepers", watch(1)?);

    site.knot(&["keepers", "on"])?;
    for (load, every) in [("edits", EDITS), ("a growing log", 1)] {
        site.wait_for_copies(&["bench"]).await?;
        let (before, longest) = (pauses()?, watch(every)?);
        // An age above the time of the run means that it has met no backup.
        let (count, age) = (pauses()? - before, site.age("bench").await?);
        println!("  with {load}: {count} pauses; age of the copy at the end: {age:.1?}");
        let label = format!("The longest standstill of a program with {files} files and {load}");
        table::times(&label, longest, peer, Aim::Below(Figure::Time(AIM)));
    }
    Ok(())
}
