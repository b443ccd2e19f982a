//! A Docker daemon of a test's own.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::{Command, Stdio},
};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    budget,
    commands::{Process, on, succeed},
    debian::try_docker,
    wait::eventually,
};

/// A daemon, which is removed with all its data on drop. It must run in a network namespace of its own,
/// because it replaces the firewall rules of any other daemon.
pub struct Daemon {
    process: Option<Process>,
    prefix: Vec<String>,
    directory: TempDir,
}

impl Daemon {
    /// Starts a daemon in the namespace that `prefix` selects, or else in that of this thread.
    pub fn start(prefix: Vec<String>) -> Self {
        Self::start_with(prefix, json!({}))
    }

    /// Like [`Daemon::start`], with the content of its `daemon.json`.
    pub fn start_with(prefix: Vec<String>, settings: Value) -> Self {
        Self::new(prefix).begin(settings)
    }

    /// Like [`Daemon::start`], with its data on a file system of this number of bytes.
    pub fn start_on_disk(prefix: Vec<String>, bytes: u64) -> Self {
        let daemon = Self::new(prefix);
        let disk = daemon.directory.path().join("disk");
        File::create(&disk).unwrap().set_len(bytes).unwrap();
        fs::create_dir(daemon.data()).unwrap();
        succeed(Command::new("mkfs.ext4").args(["-q", "-m0"]).arg(&disk), &[]);
        succeed(Command::new("mount").args(["-o", "loop"]).arg(&disk).arg(daemon.data()), &[]);
        daemon.begin(json!({}))
    }

    /// Returns the directory with its images, containers and volumes.
    pub fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    fn new(prefix: Vec<String>) -> Self {
        budget::take_engine();
        Self { process: None, prefix, directory: tempfile::tempdir().unwrap() }
    }

    fn begin(mut self, mut settings: Value) -> Self {
        let directory = self.directory.path();
        // Up to version 20, the id of a daemon follows from a key, which all daemons of a machine share by default.
        let version = succeed(on(&self.prefix, "dockerd").arg("--version"), &[]);
        if version.starts_with(b"Docker version 20.") {
            settings["deprecated-key-path"] = json!(directory.join("key.json"));
        }
        fs::write(directory.join("daemon.json"), settings.to_string()).unwrap();
        self.run();
        self
    }

    pub fn host(&self) -> String {
        format!("unix://{}/socket", self.directory.path().display())
    }

    /// Starts a stopped daemon again.
    pub fn run(&mut self) {
        let at = self.directory.path().display();
        let namespace =
            self.directory.path().file_name().unwrap().to_str().unwrap().replace('.', "knot");
        let log = File::options().create(true).append(true).open(format!("{at}/log")).unwrap();
        let daemon = on(&self.prefix, "dockerd")
            .args([format!("--config-file={at}/daemon.json"), format!("--pidfile={at}/pid")])
            .args([format!("--data-root={at}/data"), format!("--exec-root={at}/run")])
            .args([
                format!("--host={}", self.host()),
                format!("--containerd-namespace={namespace}"),
            ])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn();
        self.process = Some(Process(daemon.unwrap()));
        eventually("the Docker daemon", || try_docker(Some(&self.host()), &["info"]).ok());
    }

    /// Stops the daemon with SIGTERM, as a machine that shuts down does.
    pub fn stop(&mut self) {
        self.process = None;
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.stop();
        // The daemon leaves the mount of its default network behind.
        let mount = self.directory.path().join("run/netns/default");
        Command::new("umount").arg(mount).stderr(Stdio::null()).status().ok();
        if self.directory.path().join("disk").exists() {
            Command::new("umount").arg("--lazy").arg(self.data()).status().ok();
        }
    }
}
