//! Restores a space with many small files from a distant store, compared with `restic`.
//!
//! The store is MinIO, behind a proxy that delays each request. Each program reads its own backup,
//! without a cache, and its time ends when the files are on disk.

use std::{
    fs,
    path::Path,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use knot_test_support::object_stores::{ACCESS_KEY, Proxy, S3, SECRET_KEY, arguments};
use tokio::runtime::Handle;

use crate::{
    BenchResult,
    backups::server,
    dev::{Cluster, run},
    figures::print_ratio,
    usage::{megabytes, take_peak},
    volumes::create_root,
};

/// The default number of files.
pub(crate) const FILES: usize = 100_000;
const FILE_SIZE: usize = 1_000;
const FILES_PER_DIRECTORY: usize = 100;
const ROUND_TRIP: Duration = Duration::from_millis(30);

pub(crate) fn measure(count: usize) -> BenchResult<()> {
    println!("Restoring {count} files of {FILE_SIZE} bytes, with {ROUND_TRIP:?} to the store");
    let scratch = tempfile::tempdir()?;
    let s3 = S3::minio(&scratch.path().join("minio")).ok_or("MinIO is missing: run .ci/tools")?;
    s3.create_bucket("backups");
    let proxy = Proxy::start(&Handle::current(), &s3, ROUND_TRIP);
    let cluster = Cluster::start()?;
    cluster.apply("plain", "platform: local\nbackup: {interval: 1d}\n")?;
    cluster.start_space("bench", "plain")?;
    let root = create_root(&cluster)?;
    write_files(&root, count)?;

    let restic = |command: &str| {
        let mut restic = Command::new("restic");
        restic.envs([("AWS_ACCESS_KEY_ID", ACCESS_KEY), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY)]);
        restic.env("RESTIC_REPOSITORY", format!("s3:{}/backups/restic", proxy.endpoint));
        restic.env("RESTIC_PASSWORD", "bench").arg(command);
        // Each command begins with an empty cache, as on a new machine.
        restic.env("RESTIC_CACHE_DIR", scratch.path().join(command));
        restic
    };
    run(&mut restic("init"))?;
    run(restic("backup").arg(&root))?;
    let setup = ["backup", "setup", "s3://backups/knot", "--kit", "kit.toml"];
    run(server(&cluster, &setup)?.args(arguments(&proxy.endpoint)))?;
    run(cluster.knot(0).args(["backup", "now", "bench", "--timeout", "2h"]))?;
    for n in 0..3 {
        fs::remove_dir_all(Path::new(cluster.field(n, "data")).join("backup-cache")).ok();
    }

    let requests = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&requests);
    proxy.refuse(move |request| {
        counter.fetch_add(usize::from(request.uri.path().contains("/data/")), Relaxed);
        None
    });
    let sync = || run(Command::new("sync").arg("--file-system").arg(scratch.path()));
    let time = |name: &str, command: &mut Command| -> BenchResult<Duration> {
        sync()?;
        let began = Instant::now();
        run(command).and_then(|()| sync())?;
        let (time, requests) = (began.elapsed(), requests.swap(0, Relaxed));
        println!("{name:58} {time:.1?}, {requests} requests for packs");
        Ok(time)
    };
    let target = scratch.path().join("files");
    let theirs = time("  restic", restic("restore").args(["latest", "--target"]).arg(target))?;
    let peak = |n| take_peak(&cluster.pid(n));
    (0..3).try_for_each(|n| peak(n).map(drop))?;
    let before = cluster.memory()?;
    let restore = ["backup", "restore", "bench", "--new", "copy", "--timeout", "2h"];
    let ours = time("  knot, until the new space runs", cluster.knot(0).args(restore))?;
    print_ratio("    knot / restic", ours, theirs);
    let mut growth = 0;
    for (n, before) in before.into_iter().enumerate() {
        growth = growth.max(peak(n)?.saturating_sub(before.resident));
    }
    println!("{:58} {}", "  most memory that the home has added", megabytes(growth));

    let check = format!("test $(find bench-files -type f -size {FILE_SIZE}c | wc -l) = {count}");
    run(cluster.knot(0).args(["space", "exec", "copy", "--", "sh", "-c", &check]))
}

fn write_files(root: &Path, count: usize) -> BenchResult<()> {
    let mut content = [0_u8; FILE_SIZE];
    for n in 0..count {
        let directory = root.join((n / FILES_PER_DIRECTORY).to_string());
        fs::create_dir_all(&directory)?;
        rand::fill(&mut content[..]);
        fs::write(directory.join(n.to_string()), content)?;
    }
    Ok(())
}
