//! What users of `knot`, of a browser and of SSH see on the other side of a partition.

use std::{
    fs,
    process::{Command, Stdio},
};

use knot_test_support::{
    cluster::TestCluster,
    commands::{output, stdout},
    wait::eventually,
};
use tempfile::TempDir;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;

use super::{Program, servers::create_web};
use crate::{
    api::fixture::Client,
    e2e::browser::{Browser, display::TOO_WIDE},
    machine::fixture::write_client,
    ssh::client::have_ssh,
};

const NOTICE: &str =
    "Your latest changes are on alpha, which cannot be reached. They will appear when it is back.";

/// Runs `knot` with a home directory. Returns whether it succeeded, its stdout and its stderr.
fn knot(cluster: &TestCluster, n: usize, line: &str) -> (bool, String, String) {
    let output = cluster.user(n).at_home(cluster.path("")).output(line);
    let [out, errors] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    (output.status.success(), out, errors)
}

#[test]
#[ignore = "slow, often"]
fn knot_tries_the_holder_or_prints_one_line() {
    let mut cluster = TestCluster::start();
    create_web(&cluster);
    cluster.create_running_space("dev", 1);
    assert!(knot(&cluster, 0, "server ls").0);
    cluster.isolate(0);
    assert!(knot(&cluster, 0, "space edit web --note cut-off").0);
    assert!(knot(&cluster, 0, "space create new --template shell --server alpha").0);
    let note = format!("knot: note: {NOTICE}\n");

    let (ok, shown, errors) = knot(&cluster, 1, "space show web --no-failover");
    assert!(ok && !shown.contains("cut-off") && errors == note, "{shown}{errors}");
    let (ok, _, errors) = knot(&cluster, 1, "space delete web --no-failover");
    assert!(!ok && errors.contains("use the id"), "{errors}");
    // The refusal has not cost the token. Beta knows nothing of this space, but names its holder.
    let (ok, _, errors) = knot(&cluster, 1, "space show new");
    assert!(ok && errors.is_empty(), "{errors}");
    let file = cluster.path(".config/knot/seen.json");
    let seen = fs::read(&file).unwrap();
    eventually("the holder to respond in time", || {
        fs::write(&file, &seen).unwrap();
        let (ok, shown, errors) = knot(&cluster, 1, "space show web");
        (ok && shown.contains("cut-off") && errors.is_empty()).then_some(())
    });

    cluster.kill(0);
    let (ok, output, errors) = knot(&cluster, 1, "space exec dev -- echo works");
    assert_eq!((ok, output.as_str(), errors), (true, "works\n", note));
    cluster.servers[1].succeed(&["remove", "alpha", "--abandon"]);
    eventually("the loss to be reported", || {
        let (ok, _, errors) = knot(&cluster, 1, "space ls");
        assert!(ok, "{errors}");
        errors.contains("were only on alpha, and are lost").then_some(())
    });
    assert_eq!(knot(&cluster, 1, "space ls").2, "");
}

#[test]
#[ignore = "slow, often"]
fn terminals_and_ssh_keys_on_the_other_side() {
    let cluster = TestCluster::start();
    create_web(&cluster);
    cluster.create_running_space("dev", 1);
    let gateway = eventually("beta's gateway", || {
        let servers = cluster.get(1, "/servers").ok();
        let beta = servers["servers"].as_array()?.iter().find(|server| server["name"] == "beta")?;
        Some(beta["ssh"].as_str()?.rsplit_once(':')?.1.to_owned())
    });
    let (known, unknown) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    // Returns whether the sign-in has worked, and how often `ssh` has shown the note.
    let sign_in = |clients: &[&TempDir]| {
        let mut ssh = Command::new("ssh");
        ssh.args(["-F", "none", "-p", &gateway, "-o", "IdentityAgent=none"]);
        ssh.args(["-o", "UserKnownHostsFile=/dev/null", "-o", "StrictHostKeyChecking=no"]);
        for client in clients {
            ssh.arg("-i").arg(client.path().join("key"));
        }
        let ended = output(ssh.args(["dev@127.0.0.1", "true"]).stdin(Stdio::null()));
        let errors = String::from_utf8(ended.stderr).unwrap();
        assert!(
            ended.status.success() || errors.contains("Permission denied (publickey)"),
            "{errors}"
        );
        (ended.status.success(), errors.matches("a new SSH key may not work here yet").count())
    };
    let has_ssh = have_ssh();
    if has_ssh {
        write_client(unknown.path(), "");
        stdout(cluster.client(1).args(["key", "add"]).arg(write_client(known.path(), "")));
        assert_eq!(sign_in(&[&unknown]), (false, 0));
    }
    cluster.isolate(0);
    if has_ssh {
        assert_eq!(sign_in(&[&unknown]), (false, 1));
        assert_eq!(sign_in(&[&unknown, &known]), (true, 0));
    }

    let token =
        cluster.block_on(Program::available().note(&Client::admin(&cluster, 0), "new")).causality();
    for path in [format!("terminals/{}", uuid::Uuid::new_v4()), "exec".to_owned()] {
        let url = format!("ws://{}/api/v1/spaces/dev/{path}", cluster.http(1));
        let mut request = url.into_client_request().unwrap();
        let headers = request.headers_mut();
        headers.insert("authorization", format!("Bearer {}", cluster.token()).parse().unwrap());
        headers.insert("knot-causality-token", token.parse().unwrap());
        let (_, response) = cluster.block_on(tokio_tungstenite::connect_async(request)).unwrap();
        assert_eq!(response.headers()["knot-behind-reason"], "unreachable");
    }
}

#[test]
#[ignore = "slow, often"]
fn a_page_shows_a_banner_until_the_changes_arrive() {
    let mut cluster = TestCluster::start();
    create_web(&cluster);
    let password = cluster.servers[1].succeed(&["admin", "maya"]).trim().to_owned();
    eventually("alpha to know maya", || {
        cluster.get(0, "/users/maya").status.is_success().then_some(())
    });
    let Some(mut browser) = cluster.block_on(Browser::start()) else { return };
    // Cookies do not depend on the port, so both servers look like one load balancer.
    let [alpha, beta] = [0, 1].map(|n| format!("http://{}/spaces/web/settings", cluster.http(n)));
    let banner = "document.querySelector('#behind:not([hidden])')?.innerText";
    let edit = async |browser: &mut Browser, note: &str| {
        browser.open(&alpha).await;
        browser.loaded("#note").await;
        browser.replace("#note", note).await;
        browser.click("#settings button").await;
        browser.until(&format!("note.defaultValue === {note:?}")).await;
        browser.open(&beta).await;
        browser.until(&format!("{banner}.includes({NOTICE:?})")).await;
    };
    cluster.block_on(browser.sign_in_as(&beta, "maya", &password));
    cluster.isolate(0);
    cluster.block_on(async {
        edit(&mut browser, "first").await;
        browser.screenshot("behind.png").await;
        browser.set_width(390).await;
        assert_eq!(browser.value(TOO_WIDE).await, false);
        browser.set_width(1_280).await;
        browser.open(&beta.replace("web/settings", "unknown")).await;
        browser.until("document.body.innerText.includes('Try again')").await;
        browser.screenshot("behind-unknown.png").await;
        browser.open(&beta).await;
        browser.loaded("#note").await;
    });
    cluster.heal();
    cluster.block_on(browser.until(&format!("!{banner} && note.defaultValue === 'first'")));

    cluster.wait_until_connected();
    cluster.isolate(0);
    cluster.block_on(edit(&mut browser, "second"));
    cluster.kill(0);
    cluster.servers[1].succeed(&["remove", "alpha", "--abandon"]);
    cluster.block_on(async {
        // Only one response reports the loss, but the banner outlasts later ones.
        browser.until(&format!("{banner}.includes('are lost')")).await;
        let script = "new URL('renew.js', document.querySelector('script').src)";
        browser.value(&format!("import({script}).then(({{ refresh }}) => refresh())")).await;
        assert_eq!(browser.value(&format!("{banner}.includes('are lost')")).await, true);
        browser.open(&beta).await;
        browser.until(&format!("note && !{banner}")).await;
    });
}
