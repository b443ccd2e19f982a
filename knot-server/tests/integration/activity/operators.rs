//! The entries of `knot-server` commands and of joins, on real servers.

use knot_api::{Activity, ActivityEntry};
use knot_test_support::{
    cluster::TestCluster, commands::describe, files::path, ports::port, programs::knot_server,
};
use serde_json::json;

/// Returns the sentences of the entries that a query selects, oldest first, without the Unix user.
fn sentences(cluster: &TestCluster, query: &str) -> Vec<String> {
    let activity = cluster.get(0, &format!("/activity?{query}")).ok();
    let Activity { entries, .. } = serde_json::from_value(activity).unwrap();
    let sentence = |mut entry: ActivityEntry| {
        if entry.credential == "operator" {
            let user = entry.user.take().unwrap();
            let account = entry.objects.pop_if(|one| one.kind == "run-as").unwrap_or(user);
            assert_eq!(account.id, rustix::process::geteuid().as_raw().to_string());
        }
        entry.sentence().iter().map(ToString::to_string).collect()
    };
    entries.into_iter().rev().map(sentence).collect()
}

#[test]
#[ignore = "slow, often"]
fn only_an_open_invitation_admits_a_server_and_each_step_has_an_entry() {
    let cluster = TestCluster::start_custom(1, |_, _| ());
    let alpha = &cluster.servers[0];
    let join = |name: &str, token: &str| {
        let (member, quic) = (alpha.quic.to_string(), format!("127.0.0.1:{}", port()));
        let data = cluster.path(name);
        let flags = ["--name", name, "--data", path(&data), "--quic", &quic];
        describe(&knot_server(&[&["join", &member, token][..], &flags].concat()))
    };
    let line = alpha.succeed(&["token", "--host", "lost.example"]);
    let lost = line.split_whitespace().find(|word| word.starts_with("knot1.")).unwrap();
    let listed = alpha.succeed(&["invitations"]);
    assert!(listed.contains("lost.example") && listed.contains("operator on alpha"), "{listed}");
    alpha.succeed(&["revoke", "lost.example"]);
    assert!(join("lost", lost).contains("rejected the join token"));
    assert_eq!(
        sentences(&cluster, "object=lost.example"),
        [
            "An operator invited server lost.example",
            "An operator revoked the invitation of server lost.example"
        ]
    );

    let cara = cluster.token_of_admin(0, "cara");
    let invite = |name: &str| {
        let url = format!("http://{}/api/v1/servers/tokens", alpha.http);
        let request = crate::api::fixture::http().post(url).bearer_auth(&cara);
        let invited = cluster.send(request.json(&json!({"name": name}))).unwrap().ok();
        invited["token"].as_str().unwrap().to_owned()
    };
    let (beta, gamma) = (invite("beta"), invite("gamma"));
    assert!(join("beta", &beta).contains("beta has joined"));
    assert_eq!(
        sentences(&cluster, "object=beta"),
        ["cara invited server beta", "beta joined the cluster, invited by cara"]
    );
    cluster.post(0, "/users/cara/disable", json!({})).ok();
    assert!(join("gamma", &gamma).contains("the token is void"));
    assert_eq!(
        sentences(&cluster, "object=gamma"),
        [
            "cara invited server gamma",
            "An unknown user was refused: join the cluster with invitation gamma"
        ]
    );
}

#[test]
#[ignore = "slow, often"]
fn commands_name_their_unix_user_and_object_even_on_a_stopped_server() {
    let mut cluster = TestCluster::start_custom(1, |_, _| ());
    cluster.set_up_store();
    let store = cluster.beside("store");
    assert_eq!(
        sentences(&cluster, "action=change-backups"),
        [format!("An operator set up backups to {store}, with the key kit")]
    );
    cluster.servers[0].succeed(&["drain"]);
    cluster.servers[0].wait_for_end();
    cluster.servers[0].succeed(&["admin", "dora"]);
    cluster.run(0);
    cluster.wait_until_ready(0);
    assert_eq!(
        sentences(&cluster, "object=alpha&action=drain-server"),
        ["An operator began to drain server alpha"]
    );
    assert_eq!(sentences(&cluster, "object=dora"), ["An operator repaired the admin account dora"]);
}
