//! A cluster with keepers and without a backup store, and a running local space `dev` on its first server.

use std::{
    fs,
    ops::{Deref, DerefMut},
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

use knot_test_support::{
    cluster::{Server, TestCluster},
    commands::describe,
    files::files_below,
    wait::{bounded_by, eventually},
};
use serde_json::Value;

use crate::recovery::volumes::fixture::Site;

/// A line of a template. Backups of changes would race with those that a test requests.
pub(crate) const ON_REQUEST: &str = "backup: {interval: 1d}";

/// The time for each command that describes a failure. Its server may hang.
const REPORT_TIMEOUT: Duration = Duration::from_secs(20);

/// A [`Site`] whose servers keep each other's files. If a test fails, it prints what each server knows.
pub(crate) struct Keepers(Site);

impl Keepers {
    /// Starts servers and `dev`, whose template `box` has the volume `data`.
    pub(crate) fn start(servers: usize) -> Self {
        Self::start_with(servers, "", |_, _| ())
    }

    /// Like [`Keepers::start`], with further lines of the template. `prepare` can change each server before it joins.
    pub(crate) fn start_with(
        servers: usize,
        template: &str,
        mut prepare: impl FnMut(usize, &mut Server),
    ) -> Self {
        let cluster = TestCluster::start_custom(servers, |n, server| {
            server.keepers = true;
            set_full(server, false);
            prepare(n, server);
        });
        let site = Self(Site::of(cluster));
        site.apply(template);
        site.knot("space create dev --template box --server alpha --start");
        site
    }

    /// Applies the template `box` with these further lines.
    pub(crate) fn apply(&self, lines: &str) {
        let text = format!("name: box\nplatform: local\nvolumes: {{data: /data}}\n{lines}\n");
        fs::write(self.path("box.yaml"), text).unwrap();
        self.knot("template apply box.yaml");
    }

    pub(crate) fn name(&self, n: usize) -> String {
        self.cluster.servers[n].name.clone()
    }

    /// Runs a script in `dev`, backs the space up, and waits until each running server lists that backup.
    /// Returns the keeper.
    #[track_caller]
    pub(crate) fn save(&self, script: &str) -> usize {
        self.shell("dev", script);
        self.knot("backup now dev");
        let keeper = self.wait_for_keeper();
        self.wait_for_lists();
        keeper
    }

    /// Waits until all running servers list the same newest backup of `dev`.
    #[track_caller]
    pub(crate) fn wait_for_lists(&self) {
        let newest = |n| self.cluster.get(n, "/spaces/dev/backups").body["backups"][0].clone();
        eventually("all servers to list the backup", || {
            let expected = newest(self.through);
            self.running().all(|n| newest(n) == expected).then_some(())
        });
    }

    /// Returns `dev` with the place of its files, and any offer to continue.
    pub(crate) fn space(&self) -> Value {
        self.cluster.space(self.through, "dev?files=true")
    }

    /// Returns the id of the first newer work of `dev`.
    pub(crate) fn newer_work(&self) -> String {
        self.space()["other_copies"][0]["id"].as_str().unwrap().to_owned()
    }

    /// Starts the space `other` with that work.
    pub(crate) fn fetch_newer_work(&self) {
        self.knot(&format!("backup restore dev --backup {} --new other", self.newer_work()));
    }

    /// Returns the sentence that says where the files of `dev` are.
    pub(crate) fn files(&self) -> String {
        self.space()["files"]["message"].as_str().unwrap_or_default().to_owned()
    }

    /// Waits until [`Keepers::files`] has a text.
    #[track_caller]
    pub(crate) fn wait_for_files(&self, text: &str) {
        eventually(text, || self.files().contains(text).then_some(()));
    }

    /// Waits until `dev` shows a second copy on a running server, and returns that server.
    #[track_caller]
    pub(crate) fn wait_for_keeper(&self) -> usize {
        eventually("a second copy on a running server", || {
            let files = self.files();
            self.running().find(|n| files.contains(&format!("also on {}", self.name(*n))))
        })
    }

    /// Returns the directory in which a server keeps the files of others.
    pub(crate) fn kept(&self, n: usize) -> PathBuf {
        self.cluster.servers[n].data.join("kept")
    }

    /// Returns whether a server's disk has the snapshot of an entry of [`Site::backups`].
    pub(crate) fn has(&self, n: usize, backup: &Value) -> bool {
        let [repository, id] = ["repository", "id"].map(|field| backup[field].as_str().unwrap());
        self.kept(n).join(format!("volumes/{repository}/snapshots/{id}")).exists()
    }

    /// Returns whether a server's disk has any snapshot.
    pub(crate) fn has_any(&self, n: usize) -> bool {
        files_below(&self.kept(n)).iter().any(|file| file.parent().unwrap().ends_with("snapshots"))
    }

    /// Kills a server, lets `change` alter its settings or its disk, and starts it again.
    pub(crate) fn restart(&mut self, n: usize, change: impl FnOnce(&mut Server)) {
        self.cluster.kill(n);
        change(&mut self.cluster.servers[n]);
        self.cluster.run(n);
    }

    /// Kills a server and its spaces, and deletes its data. If it got the requests, a running server gets them now.
    pub(crate) fn lose(&mut self, n: usize) {
        self.cluster.servers[n].lose_machine();
        if self.through == n {
            let next = self.running().next().unwrap();
            self.through = next;
        }
    }

    /// Waits until `knot` offers to continue `dev`, and returns what it prints.
    #[track_caller]
    pub(crate) fn wait_for_offer(&self) -> String {
        eventually("the offer to continue", || {
            Some(self.knot("space show dev")).filter(|text| text.contains("knot space continue"))
        })
    }

    /// Waits for the offer and accepts it. Returns the new home.
    #[track_caller]
    pub(crate) fn continue_space(&self) -> usize {
        self.wait_for_offer();
        self.knot("space continue dev");
        let space = self.space();
        self.running().find(|n| space["home"] == self.name(*n)).expect("the new home must run")
    }

    fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.cluster.servers.len()).filter(|n| self.cluster.servers[*n].is_up())
    }
}

impl Deref for Keepers {
    type Target = Site;

    fn deref(&self) -> &Site {
        &self.0
    }
}

impl DerefMut for Keepers {
    fn deref_mut(&mut self) -> &mut Site {
        &mut self.0
    }
}

impl Drop for Keepers {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for n in self.running() {
            println!("--- through {}, which keeps {:#?}", self.name(n), files_below(&self.kept(n)));
            for line in ["space show dev", "backup ls dev --json", "keepers"] {
                report(&mut self.cluster.user(n).command(line));
            }
            report(&mut self.cluster.servers[n].command(&["doctor"]));
        }
    }
}

/// Prints a command and its output. It must not panic, since the test already does.
fn report(command: &mut Command) {
    let Ok(child) = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn() else { return };
    if let Ok(output) = bounded_by(REPORT_TIMEOUT, child.id(), || child.wait_with_output()) {
        println!("{:?}: {}", command.get_args().collect::<Vec<_>>(), describe(&output));
    }
}

/// Leaves a server no room for copies from its next start, or nearly all of its disk.
pub(crate) fn set_full(server: &mut Server, is_full: bool) {
    server.set("KNOT_KEEPER_RESERVE", if is_full { "1000000Gi" } else { "128Mi" });
}
