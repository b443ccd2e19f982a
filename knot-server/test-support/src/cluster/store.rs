//! The backup store of a cluster, and restores from it.

use std::{fs, path::PathBuf};

use super::{Server, TestCluster};
use crate::{
    files::{files_below, path},
    object_stores::arguments,
};

impl TestCluster {
    /// Makes the directory `store` the backup store, with the default schedule and the recovery kit `kit`.
    pub fn set_up_store(&self) {
        let [store, kit] = ["store", "kit"].map(|name| self.beside(name));
        fs::create_dir(&store).unwrap();
        self.servers[0].succeed(&["backup", "setup", &store, "--kit", &kit]);
    }

    /// Begins backups in the directory `store`, with a cut of the changes each second.
    pub fn begin_backups(&self) {
        fs::create_dir(self.beside("store")).unwrap();
        self.begin_backups_in(&[&self.beside("store")]);
    }

    /// Begins backups in the bucket `backups` of an S3 server.
    pub fn begin_backups_at(&self, endpoint: &str) {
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
    pub fn beside(&self, name: &str) -> String {
        path(&self.path(name)).to_owned()
    }

    pub fn kit(&self) -> String {
        self.beside("kit.toml")
    }

    /// Returns the files of the store whose paths contain a text, sorted.
    pub fn objects(&self, text: &str) -> Vec<PathBuf> {
        let mut all = files_below(self.beside("store").as_ref());
        all.retain(|file| path(file).contains(text) && !path(file).contains('#'));
        all.sort();
        all
    }

    pub fn lose_all(&mut self) {
        self.servers.iter_mut().for_each(Server::kill);
        self.servers.iter_mut().for_each(Server::lose_machine);
    }

    /// Restores a server and starts it. Returns the output of the restore.
    #[track_caller]
    pub fn restore_server(&mut self, n: usize, flags: &[&str]) -> String {
        let output = self.servers[n].restore(&self.kit(), flags).unwrap();
        self.run(n);
        output
    }
}
