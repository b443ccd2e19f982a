//! Backups of cluster data with real servers: restores, drills, and the recovery plan.

mod compromise;
mod deletions;
mod drills;
mod kits;
mod old_disks;
mod output;
mod plan;
mod restores;
mod s3;

use knot_core::clock::Timestamp;
use knot_test_support::{cluster::TestCluster, wait::eventually};

/// Steps with the cuts of a cluster's backups, and with its space `web`.
pub(crate) trait Backups {
    /// Starts servers that back up their changes each second.
    fn backed_up(count: usize) -> Self;
    /// Waits until a server knows of two more cuts. The second has all earlier edits.
    fn wait_for_cut(&self, n: usize);
    /// Starts the space `web` with a file, and backs up everything. Returns the space's id.
    fn saved_space(&self, home: usize) -> String;
    /// Runs a command in `web` as soon as that works, and returns its output.
    fn in_web(&self, n: usize, command: &str) -> String;
}

impl Backups for TestCluster {
    fn backed_up(count: usize) -> Self {
        let cluster = Self::start_custom(count, |_, _| ());
        cluster.begin_backups();
        cluster
    }

    fn wait_for_cut(&self, n: usize) {
        for _ in 0..2 {
            let now = Timestamp::now().to_string();
            let is_stored = || self.get(n, "/backups").ok()["last_backup"].as_str() > Some(&now);
            eventually("a backup", || is_stored().then_some(()));
        }
    }

    fn saved_space(&self, home: usize) -> String {
        let id = self.create_running_space("web", home);
        self.in_web(home, "echo saved > notes.txt");
        self.knot(home, "backup now web");
        self.wait_for_cut(home);
        id
    }

    #[track_caller]
    fn in_web(&self, n: usize, command: &str) -> String {
        let arguments = ["space", "exec", "web", "--", "sh", "-c", command];
        eventually(command, || self.user(n).try_knot(&arguments).ok())
    }
}
