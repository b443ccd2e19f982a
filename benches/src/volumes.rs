//! Backups of a space through its agent, compared with `restic` on the same directory.
//!
//! A quarter of each file is random and the rest is text, and one repository exists at a time. So
//! the benchmark needs about 1.3 times the size of the files on disk.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use crate::{
    BenchResult,
    dev::{Cluster, program, run},
    figures::print_ratio,
    usage::megabytes,
};

/// The default size in megabytes, and number of files.
pub(crate) const DEFAULT: (usize, usize) = (10_000, 100_000);
/// Of this many files, one changes before the second backup.
const CHANGE_EVERY: usize = 100;
const FILES_PER_DIRECTORY: usize = 100;
/// How old a file must be for agents to trust its times.
pub(crate) const SETTLE_TIME: Duration = Duration::from_secs(3);

/// The files that are backed up.
pub(crate) struct Files {
    pub(crate) root: PathBuf,
    pub(crate) count: usize,
    pub(crate) size: usize,
}

pub(crate) async fn measure((total, count): (usize, usize)) -> BenchResult<()> {
    println!("Backups of {total} MB in {count} files of a local space, into a directory");
    let size = (total * 1_000_000).checked_div(count).ok_or("expected at least one file")?;
    let cluster = Cluster::start()?;
    cluster.apply("plain", "platform: local\nbackup: {interval: 1d}\n")?;
    cluster.start_space("bench", "plain")?;
    let files = Files { root: create_root(&cluster)?, count, size };
    files.write(1).await?;

    let scratch = tempfile::tempdir()?;
    let store = scratch.path().join("store");
    let restic = || {
        let mut restic = Command::new("restic");
        restic.env("RESTIC_PASSWORD", "bench").env("RESTIC_REPOSITORY", &store);
        restic.env("RESTIC_CACHE_DIR", scratch.path().join("cache"));
        restic
    };
    run(restic().arg("init"))?;
    let theirs = files.back_up("restic", restic().arg("backup").arg(&files.root), &store).await?;
    fs::remove_dir_all(&store)?;

    fs::create_dir(&store)?;
    // Otherwise a scheduled backup could begin before the measured one.
    run(cluster.knot(0).args(["space", "restart", "bench"]))?;
    let mut setup = Command::new(program("knot-server")?);
    setup.args(["backup", "setup"]).arg(&store).arg("--kit").arg(scratch.path().join("kit"));
    run(setup.args(["--data", cluster.field(0, "data")]))?;
    let now = ["backup", "now", "bench", "--timeout", "2h"];
    let ours = files.back_up("knot", cluster.knot(0).args(now), &store).await?;
    print_ratio("    first backup, knot / restic", ours.0, theirs.0);
    print_ratio("    second backup, knot / restic", ours.1, theirs.1);
    let memory = cluster.memory()?.into_iter().max().unwrap_or_default();
    println!("{:58} {memory}", "  memory of the home afterwards");
    Ok(())
}

/// Creates a directory in the space, and returns its path on this machine.
pub(crate) fn create_root(cluster: &Cluster) -> BenchResult<PathBuf> {
    run(cluster.knot(0).args(["space", "exec", "bench", "--", "mkdir", "bench-files"]))?;
    let found =
        Command::new("find").arg(cluster.directory()).args(["-name", "bench-files"]).output()?;
    Ok(String::from_utf8(found.stdout)?.lines().next().ok_or("no home directory")?.into())
}

impl Files {
    /// Gives every `step`-th file new content.
    pub(crate) async fn write(&self, step: usize) -> BenchResult<()> {
        let mut content: Vec<u8> = "a line of text\n".bytes().cycle().take(self.size).collect();
        for n in (0..self.count).step_by(step) {
            content.chunks_mut(4 << 10).step_by(4).for_each(rand::fill);
            let directory = self.root.join((n / FILES_PER_DIRECTORY).to_string());
            fs::create_dir_all(&directory)?;
            fs::write(directory.join(n.to_string()), &content)?;
        }
        run(Command::new("sync").arg("--file-system").arg(&self.root))?;
        tokio::time::sleep(SETTLE_TIME).await;
        Ok(())
    }

    /// Returns the durations of a first backup, and of a second one after some files have changed.
    async fn back_up(
        &self,
        name: &str,
        command: &mut Command,
        store: &Path,
    ) -> BenchResult<(Duration, Duration)> {
        let mut measure = |which: &str| -> BenchResult<Duration> {
            let began = Instant::now();
            run(command)?;
            let (time, label) = (began.elapsed(), format!("  {name}, {which}"));
            println!("{label:58} {time:.1?}, {} in the store", megabytes(size_of_tree(store)?));
            Ok(time)
        };
        let first = measure("first backup")?;
        self.write(CHANGE_EVERY).await?;
        Ok((first, measure("second backup, 1 % of the files changed")?))
    }
}

fn size_of_tree(path: &Path) -> BenchResult<u64> {
    if !path.is_dir() {
        return Ok(path.metadata().map_or(0, |file| file.len()));
    }
    fs::read_dir(path)?.map(|entry| size_of_tree(&entry?.path())).sum()
}
