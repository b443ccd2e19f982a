//! Spaces on Docker that a release has started, for the tests of upgrades.

use std::process::Command;

use knot_test_support::{cluster::TestCluster, wait::eventually};
use serde_json::json;

use super::{
    output,
    programs::{Busybox, Knot, program},
};

const SPACES: [&str; 3] = ["running", "stopped", "gated"];

/// Two servers of a release, with three spaces that have changed their systems.
pub(super) struct Containers {
    pub(super) cluster: TestCluster,
    image: Busybox,
    /// The ids of the spaces that run.
    ids: [String; 2],
}

impl Containers {
    pub(super) fn start(commit: &str) -> Self {
        let image = Busybox::import();
        let cluster = TestCluster::start_custom(2, |_, server| {
            server.program = vec![program(commit, "knot-server")];
            server.settings = "volume_retention_hours = 0\n[podman]\nenabled = false\n".to_owned();
        });
        let knot = Knot::of(commit, &cluster, format!("http://{}", cluster.http(1)));
        for name in SPACES {
            cluster.apply(1, &template(name, &image, ""));
            eventually("alpha to offer Docker", || {
                let space = json!({"name": name, "template": name, "server": "alpha"});
                cluster.post(1, "/spaces", space).status.is_success().then_some(())
            });
            knot.run(&format!("space start {name}"));
            knot.shell(name, &format!("echo {name} >/etc/file"));
        }
        knot.shell("running", "busybox mkdir /data; echo old >/data/file");
        cluster.apply(1, &template("running", &image, "volumes: {data: /data}"));
        knot.run("space restart running");
        knot.shell("running", "echo new >/data/file");
        knot.run("space stop stopped");
        let id = |name| cluster.space(1, name)["id"].as_str().unwrap().to_owned();
        let ids = ["running", "gated"].map(id);
        Self { cluster, image, ids }
    }

    /// Runs today's `knot`.
    #[track_caller]
    pub(super) fn knot(&self, line: &str) -> String {
        self.cluster.knot(1, line)
    }

    #[track_caller]
    fn shell(&self, space: &str, script: &str) -> String {
        self.cluster.knot(1, &["space", "exec", space, "--", "sh", "-c", script])
    }

    /// Returns the ids of the containers of each running space.
    pub(super) fn list(&self) -> [String; 2] {
        self.ids.each_ref().map(|space| {
            let filter = format!("label=knot.space={space}");
            output(Command::new("docker").args(["ps", "--all", "--quiet", "--filter", &filter]))
                .unwrap()
        })
    }

    /// Checks the files of each space, and a service.
    pub(super) fn check(&self) {
        self.knot("space start stopped");
        for name in SPACES {
            assert_eq!(self.shell(name, "cat /etc/file"), format!("{name}\n"));
        }
        self.shell("running", "busybox wget -qO- db/hosts");
        self.knot("space stop stopped");
    }

    /// Gives a space a new container, and deletes all. `hidden` is what the release has left of a file below a new volume.
    pub(super) fn finish(self, hidden: &str) {
        let changed = template("running", &self.image, "volumes: {data: /data}\nmemory: 300m");
        self.cluster.apply(1, &changed);
        self.knot("space restart running");
        let files = "cat /data/file && { test ! -e /.covered || cat /.covered/data/file; }";
        assert_eq!(self.shell("running", files), format!("new\n{hidden}"));
        for name in SPACES {
            self.knot(&format!("space restart {name}"));
            assert_eq!(self.shell(name, "cat /etc/file"), format!("{name}\n"));
            self.knot(&format!("space delete {name}"));
        }
        eventually("the containers to go", || {
            self.list().iter().all(String::is_empty).then_some(())
        });
    }
}

fn template(name: &str, Busybox(image): &Busybox, more: &str) -> String {
    let own = match name {
        "gated" => "outgoing: [git.example]".to_owned(),
        _ => {
            format!("services: {{db: {{image: {image}, command: [busybox, httpd, -f, -h, /etc]}}}}")
        }
    };
    format!("name: {name}\nplatform: docker\nimage: {image}\npersist: all\n{own}\n{more}\n")
}
