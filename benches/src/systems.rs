//! A space with `persist: all` and many changes, beside Docker, `restic` and `cp` on the same files.

use std::{
    fs,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use knot_core::clock::Timestamp;
use tokio::time::sleep;

use crate::{
    BenchResult,
    dev::{Cluster, program, run},
    figures::{Times, format_ms},
    spaces::Image,
    table::{self, Aim, Figure},
    volumes::{Files, SETTLE_TIME},
};

/// The default size in megabytes, and number of files.
pub(crate) const DEFAULT: (usize, usize) = (1_000, 50_000);
const ROUNDS: usize = 7;
const BUSYBOX: &str = "/bin/busybox";
const HAS_FILES: &str = "test -s /changes/0/0";

/// A container of Docker alone, which is removed on drop.
struct Peer(String);

impl Drop for Peer {
    fn drop(&mut self) {
        docker(&["rm", "--force", &self.0]).ok();
    }
}

fn docker(arguments: &[&str]) -> BenchResult<String> {
    let output = Command::new("docker").args(arguments).output()?;
    match output.status.success() {
        true => Ok(String::from_utf8(output.stdout)?.trim().to_owned()),
        false => Err(String::from_utf8_lossy(&output.stderr).into()),
    }
}

fn timed(work: impl FnOnce() -> BenchResult<()>) -> BenchResult<Duration> {
    let began = Instant::now();
    work().map(|()| began.elapsed())
}

fn compare(label: &str, ours: &Times, peer: &str, theirs: &Times, aim: f64) {
    table::times(label, ours.median(), (peer, theirs.median()), Aim::AtMost(aim));
}

/// Which rows to measure.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Rows {
    All,
    /// Only those in which the changes may have to reach another container.
    Carried,
}

pub(crate) async fn measure((total, count): (usize, usize), rows: Rows) -> BenchResult<()> {
    println!("A system with {total} MB of changes in {count} files");
    let Some(image) = Image::build()? else { return Ok(()) };
    let size = (total * 1_000_000).checked_div(count).ok_or("expected at least one file")?;
    let (cluster, scratch) = (Cluster::start()?, tempfile::tempdir()?);
    let template =
        format!("platform: docker\nimage: {}\npersist: all\nbackup: {{interval: 1d}}\n", image.0);
    cluster.apply("kept", &template)?;
    cluster.start_space("bench", "kept")?;
    let files = Files { root: scratch.path().join("changes"), count, size };
    files.write(1).await?;
    let id = cluster
        .get(0, "/spaces/bench")
        .await?
        .get("id")
        .and_then(|id| id.as_str())
        .map(str::to_owned);
    let filter = format!("--filter=label=knot.space={}", id.unwrap_or_default());
    let container = || docker(&["ps", "--quiet", &filter]);
    let measured = async {
        let empty = engine_disk()?;
        fill(&container()?, &files.root)?;
        if rows == Rows::All {
            stop_and_start(&cluster, &image, &files.root)?;
        }
        new_memory(&cluster, &template)?;
        changed_templates(&cluster, &template, &files.root, empty)?;
        // The engine keeps the files of a deleted copy for a while, so this follows the row of the disk.
        copy(&cluster, &files.root, &container()?)?;
        if rows == Rows::All {
            back_up(&cluster, &files.root, scratch.path()).await?;
        }
        BenchResult::Ok(())
    };
    let measured = measured.await;
    for space in ["bench", "twin"] {
        run(cluster.knot(0).args(["space", "delete", space])).ok();
    }
    measured
}

fn fill(container: &str, files: &Path) -> BenchResult<()> {
    docker(&["cp", &files.to_string_lossy(), &format!("{container}:/changes")])?;
    run(&mut Command::new("sync"))
}

fn shell(cluster: &Cluster, space: &str, script: &str) -> BenchResult<()> {
    run(cluster.knot(0).args(["space", "exec", space, "--", BUSYBOX, "sh", "-ec", script]))
}

/// Returns the time until a command has run in the restarted space.
fn restart(cluster: &Cluster) -> BenchResult<Duration> {
    timed(|| {
        run(cluster.knot(0).args(["space", "restart", "bench", "--timeout", "2h"]))?;
        shell(cluster, "bench", HAS_FILES)
    })
}

/// Returns the megabytes that a directory uses, without the mounts in it.
fn disk(directory: &Path) -> BenchResult<f64> {
    let output = Command::new("du").args(["-sx", "--block-size=1"]).arg(directory).output()?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into());
    }
    let text = String::from_utf8(output.stdout)?;
    Ok(text.split_whitespace().next().unwrap_or_default().parse::<f64>()? / 1e6)
}

fn engine_disk() -> BenchResult<f64> {
    disk(Path::new(&docker(&["info", "--format={{.DockerRootDir}}"])?))
}

fn new_memory(cluster: &Cluster, template: &str) -> BenchResult<()> {
    let [mut changed, mut plain] = <[Times; 2]>::default();
    for round in 0..ROUNDS {
        plain.push(restart(cluster)?);
        cluster.apply("kept", &format!("{template}memory: {}m\n", 4_000 + round))?;
        changed.push(restart(cluster)?);
    }
    compare("Restart it with a new `memory`", &changed, "A plain restart", &plain, 1.3);
    Ok(())
}

/// Measures how much the engine has grown since it used `empty` megabytes. Each template needs a new container.
fn changed_templates(
    cluster: &Cluster,
    template: &str,
    files: &Path,
    empty: f64,
) -> BenchResult<()> {
    let mut restarts = Times::default();
    for digit in 0..10 {
        // An engine that kept layers would now hold a tenth of the files once more.
        let touch =
            format!("{BUSYBOX} find /changes -name '*{digit}' | {BUSYBOX} xargs {BUSYBOX} touch");
        shell(cluster, "bench", &touch)?;
        cluster.apply("kept", &format!("{template}shm_size: 10{digit}m\n"))?;
        restarts.push(restart(cluster)?);
    }
    restarts.print("  a restart with a new container");
    table::row(
        "Its disk after ten changed templates",
        Figure::Amount(engine_disk()? - empty, "MB"),
        ("The files", Figure::Amount(disk(files)?, "MB")),
        Aim::AtMost(1.2),
    );
    Ok(())
}

fn stop_and_start(cluster: &Cluster, image: &Image, files: &Path) -> BenchResult<()> {
    let idle = format!("trap exit TERM; {BUSYBOX} sleep 1d & wait");
    let container = Peer(docker(&["run", "--detach", &image.0, BUSYBOX, "sh", "-c", &idle])?);
    let peer = &container.0;
    fill(peer, files)?;
    let [mut stops, mut starts, mut peer_stops, mut peer_starts] = <[Times; 4]>::default();
    let knot = |arguments: &[&str]| run(cluster.knot(0).arg("space").args(arguments));
    for _ in 0..ROUNDS {
        stops.push(timed(|| knot(&["stop", "bench"]))?);
        starts.push(timed(|| {
            knot(&["start", "bench"]).and_then(|()| knot(&["exec", "bench", "--", BUSYBOX, "true"]))
        })?);
        peer_stops.push(timed(|| docker(&["stop", peer]).map(drop))?);
        peer_starts.push(timed(|| {
            docker(&["start", peer])
                .and_then(|_| docker(&["exec", peer, BUSYBOX, "true"]))
                .map(drop)
        })?);
    }
    compare("A system with 1 GB of changes: stop", &stops, "`docker stop`", &peer_stops, 1.3);
    compare(
        "Start it, and run a command",
        &starts,
        "`docker start` and `docker exec`",
        &peer_starts,
        1.3,
    );
    Ok(())
}

/// Compares a copy of the space with `cp -a` and `sync`. On the Skylake, the cores are idle for about half of that
/// comparison, so a faster disk gives a higher ratio.
fn copy(cluster: &Cluster, files: &Path, container: &str) -> BenchResult<()> {
    run(&mut Command::new("sync"))?;
    let theirs = timed(|| {
        run(Command::new("cp").arg("-a").arg(files).arg(files.with_extension("copy")))?;
        run(&mut Command::new("sync"))
    })?;
    let seconds = || Timestamp::now().0 / 1_000;
    let since = format!("--since={}", seconds());
    let knot = |arguments: &[&str]| {
        run(cluster.knot(0).arg("space").args(arguments).args(["--timeout", "2h"]))
    };
    let transfer = timed(|| knot(&["copy", "bench", "twin", "--no-start"]))?;
    let first_start =
        timed(|| knot(&["start", "twin"]).and_then(|()| shell(cluster, "twin", HAS_FILES)))?;
    let (until, of) =
        (format!("--until={}", seconds() + 1), format!("--filter=container={container}"));
    let events = docker(&[
        "events",
        &since,
        &until,
        &of,
        "--filter=event=pause",
        "--filter=event=unpause",
        "--format={{.TimeNano}}",
    ])?;
    let times: Vec<u64> = events.lines().map(str::parse).collect::<Result<_, _>>()?;
    let pause = times.chunks(2).filter_map(|pair| pair.last()?.checked_sub(*pair.first()?)).max();
    run(cluster.knot(0).args(["space", "delete", "twin"]))?;
    for (label, time) in [
        ("  longest pause of the original", Duration::from_nanos(pause.unwrap_or_default())),
        ("  first start of the copy", first_start),
    ] {
        println!("{label:58} {}", format_ms(time));
    }
    let (label, ours) = ("Copy it, and run a command in the copy", transfer + first_start);
    table::times(label, ours, ("`cp -a` and `sync`", theirs), Aim::AtMost(3.0));
    Ok(())
}

async fn back_up(cluster: &Cluster, files: &Path, scratch: &Path) -> BenchResult<()> {
    let restic = |verb: &str| {
        let mut restic = Command::new("restic");
        restic.env("RESTIC_PASSWORD", "bench").env("RESTIC_REPOSITORY", scratch.join("restic"));
        restic.env("RESTIC_CACHE_DIR", scratch.join("cache")).arg(verb);
        restic
    };
    run(&mut restic("init"))?;
    fs::create_dir(scratch.join("store"))?;
    let mut setup = Command::new(program("knot-server")?);
    setup
        .args(["backup", "setup"])
        .arg(scratch.join("store"))
        .arg("--kit")
        .arg(scratch.join("kit"));
    run(setup.args(["--data", cluster.field(0, "data")]))?;
    let [mut ours, mut theirs] = <[Times; 2]>::default();
    for round in 0..=ROUNDS {
        fs::write(files.join("0/0"), round.to_string())?;
        shell(cluster, "bench", &format!("echo {round} > /changes/0/0"))?;
        sleep(SETTLE_TIME).await;
        let own =
            timed(|| run(cluster.knot(0).args(["backup", "now", "bench", "--timeout", "2h"])))?;
        let other = timed(|| run(restic("backup").arg(files)))?;
        // The first round reads all files.
        if round > 0 {
            ours.push(own);
            theirs.push(other);
        }
    }
    compare("Back it up after one file has changed", &ours, "`restic backup`", &theirs, 1.5);
    Ok(())
}
