//! Accounts on real servers: deleted owners, restores, SCIM and syslog.

use std::{io::Read as _, net::TcpListener};

use reqwest::Method;
use serde_json::json;

use crate::{
    accounts::scim::Directory,
    api::fixture::{Client, PASSWORD},
};
use knot_test_support::{cluster::TestCluster, ports::port, wait::eventually};

/// `owner-deleted-against-create`: alpha deletes a user, while she creates and starts a space at
/// beta.
#[test]
#[ignore = "slow, often"]
fn owner_deleted_against_create() {
    let cluster = TestCluster::start();
    cluster.apply(1, "name: plain\nplatform: local\n");
    // Where this machine cannot isolate local spaces, only admins may have them.
    let anna = json!({"name": "anna", "roles": ["admin"]});
    let link = cluster.post(1, "/users", anna).ok();
    eventually("alpha to know the user", || {
        cluster.get(0, "/users/anna").status.is_success().then_some(())
    });
    cluster.isolate(0);
    let deleted = cluster.try_request(0, Method::DELETE, "/users/anna", None).unwrap();
    assert!(deleted.status.is_success(), "{}", deleted.body);

    let visitor = Client { token: None, ..Client::admin(&cluster, 1) };
    let created = cluster.block_on(async {
        let accepted = visitor.choose_password(&link, PASSWORD, "once").await;
        let anna = Client { cookies: accepted.cookies(), ..visitor };
        let request = json!({"name": "dev", "template": "plain", "server": "beta", "start": true});
        anna.post("/spaces", request).await.ok()
    });
    let id = created["id"].as_str().unwrap();
    cluster.wait_for(1, id, "observed", "running");
    let home = cluster.servers[1].data.join(format!("spaces/{id}/home"));
    std::fs::write(home.join("work"), "unfinished").unwrap();

    cluster.heal();
    for n in 0..3 {
        // It is listed with the id of its owner, who has no name any longer. The deletion comes from
        // alpha and the stop from beta, so gamma can learn of them in either order.
        cluster.wait_for(n, id, "owner", created["owner_id"].as_str().unwrap());
        let space = cluster.wait_for(n, id, "observed", "stopped");
        assert!(space["cause"].as_str().unwrap().contains("owner"), "{space}");
    }
    assert_eq!(std::fs::read_to_string(home.join("work")).unwrap(), "unfinished");
}

/// `restored-admits-leaver`: alpha has data from before anna was disabled, and reaches no peer.
#[test]
#[ignore = "slow, often"]
fn restored_admits_leaver() {
    let mut cluster = TestCluster::start();
    let link = cluster.post(0, "/users", json!({"name": "anna"})).ok();
    let visitor = Client { token: None, ..Client::admin(&cluster, 0) };
    let cookies = cluster.block_on(visitor.choose_password(&link, PASSWORD, "once")).cookies();
    let anna = Client { cookies, ..visitor.clone() };
    eventually("beta to know the user", || {
        cluster.get(1, "/users/anna").status.is_success().then_some(())
    });
    cluster.kill(0);
    cluster.post(1, "/users/anna/disable", json!({})).ok();

    crate::three::run_restored(&mut cluster, 0);
    let password = json!({"user": "anna", "password": PASSWORD, "token_name": "laptop"});
    let is_ready = || {
        let ready =
            cluster.block_on(async { anna.http.get(format!("{}/readyz", anna.base)).send().await });
        ready.unwrap().status().is_success()
    };
    assert!(!is_ready());
    cluster.block_on(anna.get("/me")).problem("behind");
    cluster.block_on(visitor.post("/sign-in", password.clone())).problem("behind");

    cluster.heal();
    eventually("alpha to catch up", || is_ready().then_some(()));
    cluster.block_on(anna.get("/me")).problem("unauthenticated");
    cluster.block_on(visitor.post("/sign-in", password)).problem("forbidden");
}

/// `scim-round-robin`: a provider creates, patches and reads users through three servers in turn.
#[test]
#[ignore = "slow, often"]
fn scim_round_robin() {
    let cluster = TestCluster::start();
    cluster.block_on(async {
        let token = Directory::add(&Client::admin(&cluster, 0)).await.0.token;
        let at =
            |n: usize| Directory(Client { token: token.clone(), ..Client::admin(&cluster, n % 3) });
        for n in 1..=10 {
            let id = at(n).create_user(&format!("user-{n}")).await;
            at(n + 1).set_active(&id, false).await;
            assert_eq!(at(n + 2).get(&format!("Users/{id}")).await.ok()["active"], false);
            assert_eq!(at(n).get("Users").await.ok()["totalResults"], n);
        }
    });
}

#[test]
#[ignore = "slow, often"]
fn the_entries_of_a_removed_server_reach_syslog() {
    let address = format!("127.0.0.1:{}", port());
    let mut cluster = TestCluster::start_with(&format!("[activity]\nsyslog = \"{address}\"\n"));
    cluster.post(2, "/users", json!({"name": "intruder"})).ok();
    eventually("the others to copy the entry", || {
        (0..2).all(|n| cluster.text(n, "/activity").contains("intruder")).then_some(())
    });
    cluster.kill(2);
    cluster.try_request(0, Method::DELETE, "/servers/gamma", None).unwrap().ok();

    let (syslog, mut senders) = (TcpListener::bind(address).unwrap(), Vec::new());
    syslog.set_nonblocking(true).unwrap();
    eventually("the entry to arrive", || {
        senders.extend(syslog.accept().map(|(stream, _)| (stream, Vec::new())));
        senders.iter_mut().find_map(|(stream, received)| {
            stream.set_nonblocking(true).unwrap();
            stream.read_to_end(received).ok();
            String::from_utf8_lossy(received).contains("intruder").then_some(())
        })
    });
}
