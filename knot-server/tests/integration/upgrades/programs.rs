//! The programs of releases, which `.ci/build-release` builds.

use std::{fs, ops::Range, path::Path, process::Command};

use knot_test_support::{cluster::TestCluster, commands::Words};

use super::{import_busybox, output};

/// Returns the path of a program that `.ci/build-release` has built.
pub(super) fn program(commit: &str, name: &str) -> String {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let path = workspace.join("target/releases").join(commit).join(name);
    assert!(path.exists(), "run .ci/build-release {commit}");
    path.to_str().unwrap().to_owned()
}

/// The `knot` command of a release, with a home directory for what it remembers.
pub(super) struct Knot {
    program: String,
    environment: [(&'static str, String); 3],
}

impl Knot {
    pub(super) fn of(commit: &str, cluster: &TestCluster, url: String) -> Self {
        let home = cluster.directory.path().join(commit).to_str().unwrap().to_owned();
        fs::create_dir_all(&home).unwrap();
        let environment = [("HOME", home), ("KNOT_URL", url), ("KNOT_TOKEN", cluster.token())];
        Self { program: program(commit, "knot"), environment }
    }

    pub(super) fn command(&self, arguments: impl Words) -> Command {
        let mut knot = Command::new(&self.program);
        knot.env_clear().envs(self.environment.clone()).args(arguments.words());
        knot
    }

    #[track_caller]
    pub(super) fn run(&self, arguments: impl Words) -> String {
        output(&mut self.command(arguments)).unwrap()
    }

    #[track_caller]
    pub(super) fn shell(&self, space: &str, script: &str) -> String {
        self.run(&["space", "exec", space, "--", "sh", "-c", script])
    }
}

/// An image with a shell. On drop, it is removed with its containers.
pub(super) struct Busybox(pub(super) String);

impl Busybox {
    pub(super) fn import() -> Self {
        let name = format!("knot-test-{}:1", uuid::Uuid::new_v4().simple());
        import_busybox(None, &name);
        Self(name)
    }
}

impl Drop for Busybox {
    fn drop(&mut self) {
        let script =
            "docker ps -aq --filter ancestor=\"$0\" | xargs -r docker rm -f; docker rmi \"$0\"";
        output(Command::new("sh").args(["-c", script, &self.0])).ok();
    }
}

/// Replaces the program of these servers: stops them all, and then starts today's.
pub(super) fn replace(cluster: &mut TestCluster, servers: Range<usize>) {
    for server in &mut cluster.servers[servers.clone()] {
        server.stop();
        server.program = vec![crate::SERVER.to_owned()];
    }
    servers.for_each(|n| cluster.run(n));
    cluster.wait_until_connected();
}
