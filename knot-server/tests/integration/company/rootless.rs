//! Rootless Podman separates users. It has no control group here, so knot must report its limits as ignored.

use std::{
    os::unix::net::UnixStream,
    path::Path,
    process::{Child, Command, Output, Stdio},
};

use knot_test_support::{
    budget,
    cluster::TestCluster,
    commands::{describe, output},
    engine::have_programs,
    images::import_base,
    namespaces::Switch,
    tools::tool,
    wait::eventually,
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
        let mut script = Command::new(&prefix[0]);
        script.args(&prefix[1..]).arg(SCRIPT).arg(directory.path()).arg(helpers).args(installation);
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
        server.http = "10.0.0.1:3000".parse().unwrap();
        server.quic = "10.0.0.1:7300".parse().unwrap();
        server.program = [switch.prefix(0), vec![crate::SERVER.to_owned()]].concat();
        server.set("KNOT_QUIC_ADVERTISE", server.quic);
        server.set("KNOT_HTTP_ALLOW_PLAIN", true);
        server.settings = format!(
            "[docker]\nenabled = false\n[local]\nenabled = false\n[podman]\nhost = '{host}'\n"
        );
    });
    eventually("the platform", || {
        let listed = cluster.get(0, "/servers").ok();
        listed["servers"][0]["platforms"].as_array()?.contains(&json!("podman")).then_some(())
    });
    let template = json!({
        "name": "kept", "platform": "podman", "image": IMAGE, "pull": "never", "persist": "all", "memory": "64m",
    });
    cluster.apply(0, &template.to_string());
    users_are_separated(&cluster);
    limits_are_reported(&cluster);
}

fn users_are_separated(cluster: &TestCluster) {
    let password = cluster.servers[0].succeed(&["admin", "bert"]);
    let login = json!({"user": "bert", "password": password.trim(), "token_name": "t"});
    let (admin, signed_in) = (cluster.token(), cluster.post(0, "/sign-in", login).ok());
    let (admin, bert) = (admin.as_str(), signed_in["token"].as_str().unwrap());
    let for_each = |command: &str| {
        for (token, space) in [(admin, "web"), (admin, "own"), (bert, "other")] {
            stdout(knot(cluster, token, &format!("space {command} {space}"), &[]));
        }
    };
    let shell = |token: &str, space: &str, script: &str| {
        stdout(knot(cluster, token, &format!("space exec {space} -- sh -ec"), &[script]))
    };
    for_each("create --template kept");
    // Podman's namespace ends with its last container, and takes the rule along.
    for is_again in [false, true] {
        if is_again {
            for_each("stop");
        }
        for_each("start");
        let serve = "echo hello >/tmp/index.html; httpd -p 8000 -h /tmp; hostname -i";
        let address = shell(admin, "web", serve);
        let fetch = format!("timeout 3 wget -qO- http://{}:8000/ || echo blocked", address.trim());
        assert_eq!(shell(admin, "own", &fetch), "hello\n");
        assert_eq!(shell(bert, "other", &fetch), "blocked\n");
    }
}

fn limits_are_reported(cluster: &TestCluster) {
    const IGNORED: &str = "Podman does not enforce the limit `memory`";
    let space = cluster.text(0, "/spaces/web");
    assert!(space.contains(IGNORED), "{space}");

    let create = "token create bot --confined --template kept";
    let bot = stdout(knot(cluster, &cluster.token(), create, &[]));
    let refused = knot(cluster, bot.trim(), "space create box --template kept --start", &[]);
    let text = describe(&refused);
    assert!(!refused.status.success() && text.contains(IGNORED), "{text}");

    let (Ok(report) | Err(report)) = cluster.servers[0].try_command(&["doctor", "--trial"]);
    assert!(report.contains("does not enforce"), "{report}");
    for words in ["cannot reach", "does not separate", "did not finish"] {
        assert!(!report.contains(words), "{report}");
    }
}

fn knot(cluster: &TestCluster, token: &str, line: &str, further: &[&str]) -> Output {
    output(cluster.client(0).env("KNOT_TOKEN", token).args(line.split(' ')).args(further))
}

#[track_caller]
fn stdout(output: Output) -> String {
    assert!(output.status.success(), "{}", describe(&output));
    String::from_utf8(output.stdout).unwrap()
}
