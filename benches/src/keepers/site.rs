//! A cluster whose spaces run on one server, and a client that uses another one.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use knot_core::clock::Timestamp;
use knot_test_support::leftovers::kill_all_below;
use serde_json::Value;
use tokio::time::sleep;

use crate::{
    BenchResult,
    dev::{Cluster, run},
    volumes::{Files, create_root},
};

/// The server on which [`Cluster::start_space`] creates spaces.
pub(super) const HOME: usize = 0;
/// The server that the client uses.
const OTHER: usize = 1;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(30 * 60);

pub(super) struct Site(pub(super) Cluster);

impl Site {
    /// Starts three servers without keepers, and with the template `plain`.
    pub(super) fn start() -> BenchResult<Self> {
        Self::of(Cluster::start()?)
    }

    /// Adds the template `plain` to a cluster.
    pub(super) fn of(cluster: Cluster) -> BenchResult<Self> {
        cluster.apply("plain", "platform: local\n")?;
        Ok(Self(cluster))
    }

    pub(super) fn knot(&self, arguments: &[&str]) -> BenchResult<()> {
        run(self.0.knot(OTHER).args(arguments))
    }

    /// Runs a script in a space, and returns its output.
    pub(super) fn shell(&self, space: &str, script: &str) -> BenchResult<String> {
        let output = self
            .0
            .knot(OTHER)
            .args(["space", "exec", space, "--", "sh", "-ec", script])
            .output()?;
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr);
            return Err(format!("`{script}` failed in {space}: {stderr}").into());
        }
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Starts a space whose directory `old` has this number of files, with 1 kB each.
    pub(super) async fn add_space(
        &self,
        name: &str,
        template: &str,
        files: usize,
    ) -> BenchResult<()> {
        self.0.start_space(name, template)?;
        self.wait(name, "a route", |shown| {
            shown.get("route").is_some_and(|route| !route.is_null())
        })
        .await?;
        let fill = format!("mkdir old; head -c {files}kB /dev/urandom | split -a 5 -b 1kB - old/");
        self.shell(name, &fill).map(drop)
    }

    /// Starts the space `bench` with this number of small files, a hundred in each directory.
    pub(super) async fn add_tree(&self, count: usize) -> BenchResult<()> {
        self.0.start_space("bench", "plain")?;
        Files { root: create_root(&self.0)?, count, size: 100 }.write(1).await
    }

    /// Starts several spaces with [`Site::add_space`], and returns their names.
    pub(super) async fn add_spaces(&self, count: usize, files: usize) -> BenchResult<Vec<String>> {
        let names = Vec::from_iter((0..count).map(|n| format!("space-{n}")));
        for name in &names {
            self.add_space(name, "plain", files).await?;
        }
        Ok(names)
    }

    /// Returns the age of the files that the keeper of a space has.
    pub(super) async fn age(&self, space: &str) -> BenchResult<Duration> {
        let time = kept_time(&self.show(space).await?).ok_or("a space has lost its second copy")?;
        Ok(between(time, Timestamp::now()))
    }

    /// Waits until keepers have the files that these spaces have now.
    pub(super) async fn wait_for_copies(&self, spaces: &[impl AsRef<str>]) -> BenchResult<()> {
        let now = Timestamp::now();
        for space in spaces {
            self.wait(space.as_ref(), "a copy", |shown| kept_time(shown) > Some(now)).await?;
        }
        Ok(())
    }

    /// Kills the home and its spaces, and deletes its directory. Returns the time of its end.
    pub(super) fn lose_home(&mut self) -> BenchResult<Timestamp> {
        let killed = Timestamp::now();
        self.0.kill(HOME);
        let data = Path::new(self.0.field(HOME, "data"));
        kill_all_below(data);
        fs::remove_dir_all(data)?;
        Ok(killed)
    }

    /// Waits for the offer to continue a space.
    pub(super) async fn wait_for_offer(&self, space: &str) -> BenchResult<()> {
        self.wait(space, "an offer", |shown| shown.pointer("/continuation/server").is_some()).await
    }

    async fn show(&self, space: &str) -> BenchResult<Value> {
        self.0.get(OTHER, &format!("/spaces/{space}?files=true")).await
    }

    async fn wait(
        &self,
        space: &str,
        what: &str,
        holds: impl Fn(&Value) -> bool,
    ) -> BenchResult<()> {
        let began = Instant::now();
        loop {
            let shown = self.show(space).await;
            if shown.as_ref().is_ok_and(&holds) {
                return Ok(());
            }
            if began.elapsed() > TIMEOUT {
                return Err(format!("{space} did not get {what} in time: {}", shown?).into());
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn kept_time(space: &Value) -> Option<Timestamp> {
    let time: jiff::Timestamp = space.pointer("/files/time")?.as_str()?.parse().ok()?;
    Some(Timestamp(time.as_millisecond()))
}

pub(super) fn between(earlier: Timestamp, later: Timestamp) -> Duration {
    Duration::from_millis(u64::try_from(later.0 - earlier.0).unwrap_or(0))
}
