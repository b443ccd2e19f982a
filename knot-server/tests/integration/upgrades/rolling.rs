//! Upgrades of a release's cluster, one server at a time. `.ci/release` builds the releases, and runs these tests.

use std::{
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use knot_test_support::{
    balancer::{Balancer, Product},
    cluster::TestCluster,
    engine::have_docker,
    namespaces::Switch,
    wait::eventually,
};
use serde_json::json;

use super::{
    output,
    programs::{Busybox, Knot, program},
};
use crate::{
    api::fixture::{Client, fetch},
    availability::{balancers::start_on, load::Load},
};

/// Sets its flag on drop, so also after a failed assertion.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
#[ignore = "needs .ci/build-release"]
fn rolling_upgrade_from_ff38aad_fails_no_request() {
    upgrade_one_by_one("ff38aad");
}

#[test]
#[ignore = "needs .ci/build-release"]
fn rolling_upgrade_from_3b5c137_fails_no_request() {
    upgrade_one_by_one("3b5c137");
}

#[test]
#[ignore = "needs .ci/build-release"]
fn rolling_upgrade_from_31251c1_fails_no_request() {
    upgrade_one_by_one("31251c1");
}

#[test]
#[ignore = "needs .ci/build-release"]
fn rolling_upgrade_from_749dd5d_fails_no_request() {
    upgrade_one_by_one("749dd5d");
}

#[test]
#[ignore = "needs .ci/build-release"]
fn rolling_upgrade_from_31251c1_keeps_containers_and_systems() {
    // That release moves the changes into a layer, and leaves files below a new volume.
    upgrade_containers("31251c1", "old\n");
}

#[test]
#[ignore = "needs .ci/build-release"]
fn rolling_upgrade_from_749dd5d_keeps_containers_and_systems() {
    upgrade_containers("749dd5d", "");
}

/// Upgrades two servers with spaces on Docker. `hidden` is what the release leaves of a file below a new volume.
fn upgrade_containers(commit: &str, hidden: &str) {
    if !have_docker() {
        return;
    }
    let Busybox(image) = &Busybox::import();
    let mut cluster = TestCluster::start_custom(2, |_, server| {
        server.program = vec![program(commit, "knot-server")];
        server.settings = "volume_retention_hours = 0\n[podman]\nenabled = false\n".to_owned();
    });
    let service = format!("{{db: {{image: {image}, command: [busybox, httpd, -f, -h, /etc]}}}}");
    let spaces = [
        ("running", format!("services: {service}")),
        ("stopped", format!("services: {service}")),
        ("gated", "outgoing: [git.example]".to_owned()),
    ];
    let knot = Knot::of(commit, &cluster, format!("http://{}", cluster.http(1)));
    for (name, more) in &spaces {
        cluster.apply(
            1,
            &format!("name: {name}\nplatform: docker\nimage: {image}\npersist: all\n{more}\n"),
        );
        eventually("alpha to offer Docker", || {
            let space = json!({"name": name, "template": name, "server": "alpha"});
            cluster.post(1, "/spaces", space).status.is_success().then_some(())
        });
        knot.run(&format!("space start {name}"));
        knot.shell(name, &format!("echo {name} >/etc/file"));
    }
    let change = |cluster: &TestCluster, more: &str| {
        let head = format!("name: running\nplatform: docker\nimage: {image}\npersist: all");
        cluster
            .apply(1, &format!("{head}\nservices: {service}\nvolumes: {{data: /data}}\n{more}\n"));
        knot.run("space restart running");
    };
    knot.shell("running", "busybox mkdir /data; echo old >/data/file");
    change(&cluster, "");
    knot.shell("running", "echo new >/data/file");
    knot.run("space stop stopped");
    let id = |name| cluster.space(1, name)["id"].as_str().unwrap().to_owned();
    let ids = [id("running"), id("gated")];
    let containers = |space: &String| {
        let filter = format!("label=knot.space={space}");
        output(Command::new("docker").args(["ps", "--all", "--quiet", "--filter", &filter]))
            .unwrap()
    };
    let before = ids.each_ref().map(containers);

    for n in 0..2 {
        cluster.servers[n].stop();
        cluster.servers[n].program = vec![crate::SERVER.to_owned()];
        cluster.run(n);
        cluster.wait_until_connected();
        knot.run("space start stopped");
        for (name, _) in &spaces {
            assert_eq!(knot.shell(name, "cat /etc/file"), format!("{name}\n"));
        }
        knot.shell("running", "busybox wget -qO- db/hosts");
        knot.run("space stop stopped");
        assert_eq!(ids.each_ref().map(containers), before);
    }
    knot.run("space restart running");
    assert_eq!(ids.each_ref().map(containers), before);
    change(&cluster, "memory: 300m");
    let files = "cat /data/file && { test ! -e /.covered || cat /.covered/data/file; }";
    assert_eq!(knot.shell("running", files), format!("new\n{hidden}"));
    for (name, _) in &spaces {
        knot.run(&format!("space restart {name}"));
        assert_eq!(knot.shell(name, "cat /etc/file"), format!("{name}\n"));
        knot.run(&format!("space delete {name}"));
    }
    eventually("the containers to go", || {
        ids.iter().all(|id| containers(id).is_empty()).then_some(())
    });
}

fn upgrade_one_by_one(commit: &str) {
    let Some(switch) = Switch::enter() else { return };
    let mut cluster = start_on(&switch, &program(commit, "knot-server"));
    let addresses = [0, 1, 2].map(|n| cluster.http(n));
    let Some(balancer) = Balancer::start(Product::HaProxy, cluster.directory.path(), addresses)
    else {
        return;
    };
    let url = format!("http://{}", balancer.address);
    let knot = Knot::of(commit, &cluster, url.clone());
    let spaces = ["one", "two", "three"];
    for (home, space) in spaces.into_iter().enumerate() {
        cluster.create_running_space(space, home);
        knot.shell(space, &format!("echo {space} >file"));
    }
    let client = Client { base: url, ..Client::admin(&cluster, 0) };
    let load = Load::start(&cluster, &client, Duration::from_millis(200));
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        let _done = SetOnDrop(&done);
        scope.spawn(|| {
            for space in spaces.iter().cycle().take_while(|_| !done.load(Ordering::Relaxed)) {
                assert_eq!(knot.shell(space, "cat file"), format!("{space}\n"));
                assert!(knot.run("space ls").contains(space));
            }
        });
        for n in 0..3 {
            cluster.servers[n].succeed(&["drain"]);
            cluster.servers[n].wait_for_end();
            *cluster.servers[n].program.last_mut().unwrap() = crate::SERVER.to_owned();
            cluster.run(n);
            cluster.wait_until_ready(n);
            assert_eq!(load.failures(), [""; 0]);
            check_versions(&cluster, n + 1);
            // A space with today's agent, reached through a server that may still be old.
            let space = format!("new-{n}");
            cluster.create_running_space(&space, n);
            cluster.wait_for((n + 1) % 3, &space, "observed", "running");
            cluster.knot((n + 1) % 3, &["space", "exec", &space, "--", "true"]);
        }
    });
    assert_eq!(load.failures(), [""; 0]);
    load.verify(&cluster, &[0, 1, 2]);
    for space in spaces {
        assert_eq!(cluster.wait_for(0, space, "observed", "running")["generation"], "1.1");
    }
}

/// Checks that `doctor` and the page *Servers* show the old version while it runs, on new and old servers.
fn check_versions(cluster: &TestCluster, upgraded: usize) {
    for n in 0..3 {
        eventually("the page to mark the older servers", || {
            let request = cluster.http_client.get(format!("http://{}/servers", cluster.http(n)));
            let page = cluster.block_on(fetch(request.bearer_auth(cluster.token()))).text;
            (page.matches("Outdated</span>").count() == 3 - upgraded).then_some(())
        });
        let report = cluster.servers[n].doctor();
        assert_eq!(report.contains("different versions"), upgraded < 3, "{report}");
    }
}
