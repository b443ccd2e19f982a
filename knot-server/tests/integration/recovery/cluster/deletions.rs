//! Each kind of deletion against undeleting, merging the backups, a total loss and going back in time.

use knot_test_support::{cluster::TestCluster, wait::eventually};
use reqwest::Method;
use serde_json::json;

use super::Backups as _;
use crate::{accounts::KEY, recovery::rewind::moment};

/// The ways in which a deleted object can return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Returns {
    ByUndeleteOrGoingBack,
    ByGoingBack,
    Never,
}

/// The list of each kind of object, and the kind's name. Objects come before those that they need.
const TABLE: [(&str, &str, Returns); 11] = [
    ("/spaces", "space", Returns::ByUndeleteOrGoingBack),
    ("/templates", "template", Returns::ByUndeleteOrGoingBack),
    ("/users", "user", Returns::ByUndeleteOrGoingBack),
    ("/variables", "variable", Returns::ByGoingBack),
    ("/groups", "group", Returns::Never),
    ("/roles", "role", Returns::Never),
    ("/providers", "provider", Returns::Never),
    ("/authorities", "authority", Returns::Never),
    ("/me/keys", "key", Returns::Never),
    ("/volumes", "volume", Returns::Never),
    ("/channels", "channel", Returns::Never),
];

/// Creates an object of each kind, with the name `doomed`.
fn create_all(cluster: &TestCluster) {
    cluster.apply(0, "name: doomed\nplatform: local\n");
    let key = KEY.replace("laptop", "doomed");
    let webhook = json!({"kind": "webhook", "url": format!("http://{}/", cluster.http(0))});
    for (method, path, body) in [
        (Method::POST, "/spaces", json!({"name": "doomed", "template": "doomed"})),
        (Method::POST, "/users", json!({"name": "doomed"})),
        (Method::PUT, "/variables/doomed", json!({"value": "x"})),
        (Method::POST, "/groups", json!({"name": "doomed"})),
        (Method::PUT, "/roles/doomed", json!({"permissions": ["own-spaces"]})),
        (Method::POST, "/providers", json!({"name": "doomed"})),
        (Method::POST, "/authorities", json!({"key": key})),
        (Method::POST, "/me/keys", json!({"key": key})),
        (
            Method::POST,
            "/volumes",
            json!({"name": "doomed", "server": "alpha", "platform": "local"}),
        ),
        (Method::PUT, "/channels/doomed", json!({"target": webhook})),
    ] {
        cluster.try_request(0, method, path, Some(body)).unwrap().ok();
    }
}

/// Waits until exactly the objects of these kinds exist: homes list spaces and volumes until they have
/// removed them.
#[track_caller]
fn expect_listed(cluster: &TestCluster, when: &str, exists: impl Fn(Returns) -> bool) {
    for (list, kind, returns) in TABLE {
        let is_listed = || cluster.get(0, list).ok().to_string().contains("\"doomed\"");
        let what = format!("the {kind} to be listed {when}: {}", exists(returns));
        eventually(&what, || (is_listed() == exists(returns)).then_some(()));
    }
}

#[test]
#[ignore = "slow"]
fn only_undeleting_and_going_back_undo_a_deletion() {
    let mut cluster = TestCluster::backed_up(1);
    create_all(&cluster);
    cluster.wait_for_cut(0);
    let time = moment().to_string();
    expect_listed(&cluster, "at first", |_| true);
    for (list, ..) in TABLE {
        cluster.try_request(0, Method::DELETE, &format!("{list}/doomed"), None).unwrap().ok();
    }
    let deleted = cluster.get(0, "/deleted").ok()["deleted"].take();
    for (_, kind, returns) in TABLE {
        let is_offered = deleted.as_array().unwrap().iter().any(|one| one["kind"] == kind);
        assert_eq!(is_offered, returns == Returns::ByUndeleteOrGoingBack, "{kind}");
    }

    cluster.servers[0].succeed(&["restore", &cluster.kit()]);
    expect_listed(&cluster, "after merging", |_| false);
    cluster.wait_for_cut(0);
    cluster.lose_all();
    cluster.restore_server(0, &["--all-lost"]);
    eventually("the server", || cluster.try_request(0, Method::GET, "/me", None));
    expect_listed(&cluster, "after a total loss", |_| false);
    cluster.servers[0].succeed(&["restore", &cluster.kit(), "--as-of", &time]);
    expect_listed(&cluster, "after going back", |returns| returns != Returns::Never);
}
