//! Continuing a space on its keeper, compared with `restic restore` from a directory.

use std::{
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use super::site::Site;
use crate::{
    BenchResult,
    dev::run,
    table::{self, Aim},
    volumes::{Files, create_root},
};

pub(super) async fn measure([megabytes, count]: [usize; 2]) -> BenchResult<()> {
    println!("Continuing a space with {megabytes} MB in {count} files");
    if run(Command::new("restic").arg("version")).is_err() {
        println!("  skipped: restic is missing");
        return Ok(());
    }
    let (mut site, size) = (Site::start()?, megabytes * 1_000_000 / count);
    site.0.start_space("bench", "plain")?;
    let files = Files { root: create_root(&site.0)?, count, size };
    files.write(1).await?;
    let theirs = restore_with_restic(&files.root)?;

    site.knot(&["keepers", "on"])?;
    site.wait_for_copies(&["bench"]).await?;
    site.lose_home()?;
    site.wait_for_offer("bench").await?;
    sync(site.0.directory())?;
    let began = Instant::now();
    site.knot(&["space", "continue", "bench", "--timeout", "2h"])?;
    site.shell("bench", "true")?;
    let ours = began.elapsed();

    site.shell(
        "bench",
        &format!("test $(find bench-files -type f -size {size}c | wc -l) = {count}"),
    )?;
    let label = format!("Continuing with {megabytes} MB in {count} files, until a command has run");
    table::times(&label, ours, ("`restic restore`", theirs), Aim::AtMost(1.5));
    Ok(())
}

/// Returns the time until the files are on disk, as they are before a space starts.
fn restore_with_restic(root: &Path) -> BenchResult<Duration> {
    let scratch = tempfile::tempdir()?;
    let restic = |command: &str| {
        let mut restic = Command::new("restic");
        restic
            .env("RESTIC_PASSWORD", "bench")
            .env("RESTIC_REPOSITORY", scratch.path().join("store"));
        restic.env("RESTIC_CACHE_DIR", scratch.path().join(command)).arg(command);
        restic
    };
    run(&mut restic("init"))?;
    run(restic("backup").arg(root))?;
    sync(scratch.path())?;
    let began = Instant::now();
    run(restic("restore").args(["latest", "--target"]).arg(scratch.path().join("files")))?;
    println!("  restic has ended after {:.1?}, before `sync`", began.elapsed());
    sync(scratch.path())?;
    Ok(began.elapsed())
}

fn sync(directory: &Path) -> BenchResult<()> {
    run(Command::new("sync").arg("--file-system").arg(directory))
}
