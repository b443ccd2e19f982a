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

use std::{
    fs,
    path::{Path, PathBuf},
};

use knot_core::clock::Timestamp;
use knot_test_support::{leftovers::kill_all_below, object_stores::arguments, wait::eventually};

use crate::three::fixture::{Server, TestCluster, path};

impl TestCluster {
    /// Starts servers that back up their changes each second.
    fn backed_up(count: usize) -> Self {
        let cluster = Self::start_custom(count, |_, _| ());
        cluster.begin_backups();
        cluster
    }

    pub(crate) fn begin_backups(&self) {
        fs::create_dir(self.beside("store")).unwrap();
        self.begin_backups_in(&[&self.beside("store")]);
    }

    /// Begins backups in the bucket `backups` of an S3 server.
    fn begin_backups_at(&self, endpoint: &str) {
        let options = arguments(endpoint);
        let options = options.each_ref().map(String::as_str);
        self.begin_backups_in(&[&["s3://backups/knot"][..], &options].concat());
    }

    fn begin_backups_in(&self, store: &[&str]) {
        let first = &self.servers[0];
        first.succeed(&[&["backup", "setup", "--kit", &self.kit()], store].concat());
        first.succeed(&["backup", "schedule", "--log-interval", "1s"]);
        first.succeed(&["backup", "now"]);
        self.servers.iter().for_each(|server| server.wait_for_log("identity backed up"));
    }

    /// Returns a path next to the data directories.
    fn beside(&self, name: &str) -> String {
        path(&self.directory.path().join(name)).to_owned()
    }

    fn kit(&self) -> String {
        self.beside("kit.toml")
    }

    /// Returns the files of the store whose paths contain a text, sorted.
    fn objects(&self, text: &str) -> Vec<PathBuf> {
        let mut all = files_below(self.beside("store").as_ref());
        all.retain(|file| path(file).contains(text) && !path(file).contains('#'));
        all.sort();
        all
    }

    /// Waits until a server knows of two more cuts. The second has all earlier edits.
    pub(crate) fn wait_for_cut(&self, n: usize) {
        for _ in 0..2 {
            let now = Timestamp::now().to_string();
            let is_stored = || self.get(n, "/backups").ok()["last_backup"].as_str() > Some(&now);
            eventually("a backup", || is_stored().then_some(()));
        }
    }

    /// Starts the space `web` with a file, and backs up everything. Returns the space's id.
    fn saved_space(&self, home: usize) -> String {
        let id = self.create_running_space("web", home);
        self.in_web(home, "echo saved > notes.txt");
        assert!(self.client(home).args(["backup", "now", "web"]).status().unwrap().success());
        self.wait_for_cut(home);
        id
    }

    /// Runs a command in `web` as soon as that works, and returns its output.
    #[track_caller]
    fn in_web(&self, n: usize, command: &str) -> String {
        let arguments = ["space", "exec", "web", "--", "sh", "-c", command];
        let run =
            || self.client(n).args(arguments).output().ok().filter(|one| one.status.success());
        String::from_utf8(eventually(command, run).stdout).unwrap()
    }

    pub(crate) fn lose_all(&mut self) {
        self.servers.iter_mut().for_each(Server::kill);
        self.servers.iter_mut().for_each(Server::lose_machine);
    }

    /// Restores a server and starts it. Returns the output of the restore.
    #[track_caller]
    pub(crate) fn restore_server(&mut self, n: usize, flags: &[&str]) -> String {
        let output = self.servers[n].restore(&self.kit(), flags).unwrap();
        self.run(n);
        output
    }
}

impl Server {
    fn lose_machine(&mut self) {
        self.kill();
        kill_all_below(&self.data);
        eventually("the disk to be deleted", || fs::remove_dir_all(&self.data).ok());
    }

    /// Restores the server of this name, at the addresses of this one.
    fn restore(&self, kit: &str, flags: &[&str]) -> Result<String, String> {
        let [http, quic, advertise] =
            [self.http, self.quic, self.forwarder.address].map(|one| one.to_string());
        let addresses = ["--http", &http, "--quic", &quic, "--quic-advertise", &advertise];
        self.try_command(&[&["restore", kit, "--server", &self.name], flags, &addresses].concat())
    }
}

fn files_below(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}
