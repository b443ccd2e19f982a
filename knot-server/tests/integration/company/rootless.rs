//! Rootless Podman separates users. It has no control group here, so knot must report its limits as ignored.

use std::{
    os::unix::net::UnixStream,
    path::Path,
    process::{Child, Stdio},
};

use knot_test_support::{
    budget, cluster::TestCluster, commands::on, engine::have_programs, images::import_base,
    namespaces::Switch, tools::tool, wait::eventually,
};
use serde_json::json;
use tempfile::TempDir;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/company/rootless.sh");
const IMAGE: &str = "localhost/base:1";

/// The service of `rootless.sh`. It ends with all its containers on drop.
struct Podman {
    process: Child,
    directory: TempDir,
}

impl Podman {
    fn start(prefix: &[String], helpers: &Path, installation: Option<&Path>) -> Self {
        budget::take_engine();
        let directory = tempfile::tempdir().unwrap();
        let mut script = on(prefix, SCRIPT);
        script.arg(directory.path()).arg(helpers).args(installation);
        let podman = Self { process: script.stdin(Stdio::piped()).spawn().unwrap(), directory };
        eventually("Podman", || UnixStream::connect(podman.directory.path().join("socket")).ok());
        podman
    }
}

impl Drop for Podman {
    fn drop(&mut self) {
        // This closes its stdin first.
        self.process.wait().ok();
    }
}

#[test]
#[ignore = "part of .ci/release"]
fn version_4_separates_users_and_reports_ignored_limits() {
    check(None);
}

#[test]
#[ignore = "part of .ci/release"]
fn version_5_separates_users_and_reports_ignored_limits() {
    let Some(installation) = tool("podman") else { return };
    check(Some(&installation));
}

fn check(installation: Option<&Path>) {
    let Some(helpers) = tool("netavark/usr/lib/podman") else { return };
    let has_programs = have_programs(&["podman", "docker", "newuidmap", "slirp4netns"]);
    let Some(switch) = has_programs.then(Switch::enter).flatten() else { return };
    let podman = Podman::start(&switch.prefix(0), &helpers, installation);
    let host = format!("unix://{}/socket", podman.directory.path().display());
    import_base(Some(&host), IMAGE);
    let cluster = TestCluster::start_custom(1, |_, server| {
        server.place_on(&switch, 0);
        server.use_engine("podman", Some(host.clone()));
        server.settings += "[local]\nenabled = false\n";
    });
    cluster.wait_for_platform("podman");
    let template = json!({
        "name": "kept", "platform": "podman", "image": IMAGE, "pull": "never", "persist": "all", "memory": "64m",
        "outgoing": "any",
    });
    cluster.apply(0, &template.to_string());
    users_are_separated(&cluster);
    limits_are_reported(&cluster);
}

fn users_are_separated(cluster: &TestCluster) {
    let admin = cluster.user(0);
    let bert = admin.with_token(&cluster.token_of_admin(0, "bert"));
    let for_each = |command: &str| {
        for (user, space) in [(&admin, "web"), (&admin, "own"), (&bert, "other")] {
            user.knot(&format!("space {command} {space}"));
        }
    };
    for_each("create --template kept");
    // Podman's namespace ends with its last container, and takes the rule along.
    for is_again in [false, true] {
        if is_again {
            for_each("stop");
        }
        for_each("start");
        let serve = "echo hello >/tmp/index.html; httpd -p 8000 -h /tmp; hostname -i";
        let address = admin.shell("web", serve);
        let fetch = format!("timeout 3 wget -qO- http://{}:8000/ || echo blocked", address.trim());
        assert_eq!(admin.shell("own", &fetch), "hello\n");
        assert_eq!(bert.shell("other", &fetch), "blocked\n");
    }
}

fn limits_are_reported(cluster: &TestCluster) {
    const IGNORED: &str = "Podman does not enforce the limit `memory`";
    let space = cluster.text(0, "/spaces/web");
    assert!(space.contains(IGNORED), "{space}");

    let bot = cluster.knot(0, "token create bot --confined --template kept");
    let bot = cluster.user(0).with_token(bot.trim());
    let text = bot.try_knot("space create box --template kept --start").unwrap_err();
    assert!(text.contains(IGNORED), "{text}");

    let (Ok(report) | Err(report)) = cluster.servers[0].try_command(&["doctor", "--trial"]);
    assert!(report.contains("does not enforce"), "{report}");
    for words in ["cannot reach", "does not separate", "did not finish"] {
        assert!(!report.contains(words), "{report}");
    }
}
