//! Upgrades with the programs of releases. `.ci/release` builds them, and runs these tests.

use std::{fs, path::Path, process::Command};

use knot_test_support::{
    cluster::TestCluster, commands::Words, engine::have_docker, ports::port, wait::eventually,
};
use serde_json::json;

use super::{import_busybox, output, releases};
use crate::{
    api::fixture::Client,
    causality::{Program, servers::create_web},
    three::docker::containers,
};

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

    #[track_caller]
    pub(super) fn run(&self, arguments: impl Words) -> String {
        let mut knot = Command::new(&self.program);
        output(knot.env_clear().envs(self.environment.clone()).args(arguments.words())).unwrap()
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

#[test]
#[ignore = "needs .ci/build-release"]
fn stopped_cluster_migrates_with_its_containers() {
    if !have_docker() {
        return;
    }
    let Busybox(image) = &Busybox::import();
    let old = program("0fe145f", "knot-server");
    let mut cluster = TestCluster::start_custom(3, |_, server| {
        server.program = vec![old.clone()];
        server.settings =
            "volume_grace_hours = 0\n[podman]\nenabled = false\n[ssh]\nenabled = false\n"
                .to_owned();
        server.drain_seconds = None;
    });
    cluster.apply(
        0,
        &format!("name: box\nplatform: docker\nimage: {image}\nvolumes: {{data: /data}}\n"),
    );
    let knot = Knot::of("0fe145f", &cluster, format!("http://{}", cluster.http(0)));
    eventually("beta to offer Docker", || {
        let space = json!({"name": "box", "template": "box", "server": "beta"});
        cluster.post(0, "/spaces", space).status.is_success().then_some(())
    });
    knot.run("space start box");
    knot.shell("box", "echo in a volume >/data/file");
    cluster.create_running_space("local", 2);
    knot.shell("local", "echo at home >file");
    let id = cluster.space(0, "box")["id"].as_str().unwrap().to_owned();

    for server in &mut cluster.servers {
        server.stop();
        server.program = vec![crate::SERVER.to_owned()];
    }
    assert_eq!(containers(&id).len(), 1);
    // A server that was not migrated yet gets no link.
    cluster.servers[0].program = vec![old];
    cluster.servers[0].run();
    cluster.servers[1].run();
    cluster.servers[1].wait_for_log("upgrade the older one");
    cluster.servers[0].stop();
    cluster.servers[0].program = vec![crate::SERVER.to_owned()];
    cluster.servers[0].run();
    cluster.servers[2].run();
    cluster.wait_until_connected();

    for (space, file, text) in
        [("box", "/data/file", "in a volume\n"), ("local", "file", "at home\n")]
    {
        cluster.wait_for(0, space, "generation", "1.2");
        cluster.wait_for(0, space, "observed", "running");
        assert_eq!(cluster.knot(0, &["space", "exec", space, "--", "cat", file]), text);
    }
    assert_eq!(containers(&id).len(), 1);
    let old_agent = cluster.servers[2].data.join("agent");
    let agents = knot_test_support::leftovers::processes_below(&old_agent);
    let is_old = |pid: &rustix::process::Pid| {
        let environment = fs::read(format!("/proc/{}/environ", pid.as_raw_nonzero()));
        String::from_utf8_lossy(&environment.unwrap_or_default()).contains("KNOT_RUN=")
    };
    assert!(!agents.iter().any(is_old), "the old local agent still runs");
    cluster.delete_space(0, &id).ok();
    eventually("the container and its volume to go", || {
        let volumes = cluster.get(1, "/volumes").ok();
        (containers(&id).is_empty() && volumes["volumes"] == json!([])).then_some(())
    });
}

#[test]
#[ignore = "needs .ci/build-release"]
fn each_release_runs_a_space_with_its_own_command() {
    let cluster = TestCluster::start_custom(1, |_, _| ());
    for commit in releases() {
        let knot = Knot::of(&commit, &cluster, format!("http://{}", cluster.http(0)));
        let space = format!("from-{commit}");
        knot.run(&format!("space create {space} --template shell --start"));
        assert_eq!(knot.shell(&space, "echo hello | tee file"), "hello\n");
        knot.run(&format!("space restart {space}"));
        assert_eq!(knot.shell(&space, "cat file"), "hello\n");
        assert!(knot.run(&format!("space show {space}")).contains("running"));
        assert!(knot.run("space ls").contains(&space));
        knot.run(&format!("space stop {space}"));
        knot.run(&format!("space delete {space}"));
        assert!(!knot.run("space ls").contains(&space));
    }
}

#[test]
#[ignore = "needs .ci/build-release"]
fn an_old_home_refuses_a_space_of_a_repository() {
    let cluster = TestCluster::start_custom(2, |n, server| {
        if n == 0 {
            server.program = vec![program("ff38aad", "knot-server")];
        }
    });
    cluster.apply(1, "name: repo\nplatform: local\n");
    cluster
        .post(1, "/spaces", json!({"name": "earlier", "template": "repo", "server": "alpha"}))
        .ok();
    // No space is started, so nothing needs to listen there.
    let url = format!("http://127.0.0.1:{}/team/app", port());
    cluster.apply(1, &format!("name: repo\nplatform: local\nrepositories: ['{url}']\n"));
    let create = |home: Option<&str>| {
        let space =
            json!({"name": "app", "template": "repo", "server": home, "repository": {"url": url}});
        cluster.post(1, "/spaces", space)
    };
    assert!(create(Some("alpha")).problem("no_engine").contains("too old"));
    assert_eq!(create(None).ok()["home"], "beta");
    cluster.wait_for_space(0, "app");
    for n in 0..2 {
        let refused = cluster.post(n, "/spaces/app/move", json!({"server": "alpha"}));
        assert!(refused.problem("no_engine").contains("too old"));
    }

    // This space had its home before its template allowed repositories.
    cluster.start_space(1, "earlier").ok();
    let cause = cluster.wait_for(1, "earlier", "observed", "failed")["cause"].to_string();
    assert!(
        cause.contains("needs `repositories`") && cause.contains("upgrade that server"),
        "{cause}"
    );
    assert!(cluster.all_instances().is_empty());
}

#[test]
#[ignore = "needs .ci/build-release"]
fn tokens_work_across_releases() {
    let old = program("ff38aad", "knot-server");
    let cluster = TestCluster::start_custom(3, |n, server| {
        if n == 0 {
            server.program = vec![old.clone()];
        }
    });
    create_web(&cluster);
    let password = cluster.servers[0].succeed(&["admin", "maya"]).trim().to_owned();
    let mut program = Program::available();
    for (from, to) in [(0, 1), (1, 0), (2, 0), (0, 2)] {
        let note = format!("from {from} to {to}");
        cluster.block_on(program.note(&Client::admin(&cluster, from), &note)).ok();
        assert_eq!(
            cluster.block_on(program.get(&Client::admin(&cluster, to), "/spaces/web")).ok()["note"],
            note
        );
        let knot = |n| Knot::of("ff38aad", &cluster, format!("http://{}", cluster.http(n)));
        knot(from).run(&format!("space edit web --note {from}-{to}"));
        assert!(knot(to).run("space show web").contains(&format!("{from}-{to}")));
    }

    eventually("beta to know maya", || {
        cluster.get(1, "/users/maya").status.is_success().then_some(())
    });
    cluster.isolate(0);
    let sign_in = |from, to| {
        let credentials = json!({"user": "maya", "password": password, "token_name": "laptop"});
        let token =
            cluster.post(from, "/sign-in", credentials).ok()["token"].as_str().map(str::to_owned);
        Client { token, ..Client::admin(&cluster, to) }
    };
    let (at_old, at_new) = (sign_in(1, 0), sign_in(0, 1));
    cluster.block_on(at_old.get("/me")).ok();
    // The token does not say whether it may see the spaces of others.
    cluster.block_on(at_new.get("/spaces")).problem("behind");
    // The older server accepts a change that repeats a value.
    for (n, action) in [(0, "start"), (1, "stop")] {
        let request = Client::admin(&cluster, n)
            .request(reqwest::Method::POST, &format!("/spaces/web/{action}"));
        cluster.block_on(program.send(request)).ok();
    }
    cluster.heal();
    for client in [at_old, at_new] {
        eventually("the token to work", || {
            cluster.block_on(client.get("/users")).status.is_success().then_some(())
        });
    }
    eventually("both requests", || {
        let space = cluster.space(0, "web");
        space["conflicts"]
            .as_array()?
            .iter()
            .find(|conflict| conflict["field"] == "desired")
            .map(drop)
    });
}

#[test]
#[ignore = "needs the programs of releases"]
fn tokens_can_be_listed_and_deleted_by_older_servers() {
    list_and_delete_tokens(["3b5c137", "31251c1"]);
    list_and_delete_tokens(["31251c1", "749dd5d"]);
}

fn list_and_delete_tokens(releases: [&str; 2]) {
    let old = releases.map(|commit| program(commit, "knot-server"));
    let cluster = TestCluster::start_custom(3, |n, server| {
        server.program = old.get(n).map_or(server.program.clone(), |old| vec![old.clone()]);
    });
    let url = "https://git.example/team/app";
    cluster.apply(2, &format!("name: sandbox\nplatform: local\nrepositories: ['{url}']\n"));
    let secret = json!({"name": "forge", "kind": "token", "value": "hush-0123", "scope": [url]});
    eventually("the secret", || {
        cluster.post(2, "/me/secrets", secret.clone()).status.is_success().then_some(())
    });
    let limits = json!({"templates": ["sandbox"], "repositories": [url], "push": ["bot/*"]});
    for n in [0, 1] {
        for wanted in [
            json!({"name": "plain", "scopes": ["all"]}),
            json!({"name": "bot", "confined": limits}),
        ] {
            let token = cluster.post(2, "/me/tokens", wanted).ok();
            let id = token["id"].as_str().unwrap();
            let lists = |n| cluster.get(n, "/me/credentials").ok().to_string().contains(id);
            eventually("the older server to list the token", || lists(n).then_some(()));
            let deleted =
                cluster.block_on(Client::admin(&cluster, n).delete(&format!("/me/tokens/{id}")));
            assert!(deleted.status.is_success(), "{}", deleted.text);
            eventually("the deletion to arrive", || (!lists(2)).then_some(()));
        }
    }
}

#[test]
#[ignore = "needs the programs of releases"]
fn confined_on_old_server() {
    let old = [program("ff38aad", "knot-server"), program("3b5c137", "knot-server")];
    let cluster = TestCluster::start_custom(3, |n, server| {
        server.program = old.get(n).map_or(server.program.clone(), |old| vec![old.clone()]);
    });
    create_web(&cluster);
    cluster.apply(2, "name: sandbox\nplatform: local\n");
    let token = json!({"name": "bot", "confined": {"templates": ["sandbox"]}});
    let token = cluster.post(2, "/me/tokens", token).ok()["secret"].as_str().map(str::to_owned);
    let bot = |n| Client { token: token.clone(), ..Client::admin(&cluster, n) };
    let request = json!({"name": "box", "template": "sandbox"});
    assert_eq!(cluster.block_on(bot(2).post("/spaces", request.clone())).ok()["home"], "gamma");
    let assert_nothing = |n| {
        for path in ["/me", "/spaces", "/spaces/web", "/spaces/box", "/templates"] {
            let response = cluster.block_on(bot(n).get(path));
            assert!(!response.status.is_success(), "{path}: {}", response.text);
        }
        assert!(!cluster.block_on(bot(n).post("/spaces", request.clone())).status.is_success());
    };
    cluster.apply(2, "name: later\nplatform: local\n");
    for n in [0, 1] {
        eventually("the older server to know all", || {
            cluster.get(n, "/templates/later").status.is_success().then_some(())
        });
        assert_nothing(n);
    }
    // A server may accept a token that has not reached it yet.
    cluster.isolate(2);
    let token = json!({"name": "unknown", "confined": {"templates": ["sandbox"]}});
    let token = cluster.post(2, "/me/tokens", token).ok()["secret"].as_str().map(str::to_owned);
    for n in [0, 1] {
        let response = cluster.block_on(
            Client { token: token.clone(), ..Client::admin(&cluster, n) }.get("/spaces/web"),
        );
        assert!(!response.status.is_success(), "{}", response.text);
    }
}
