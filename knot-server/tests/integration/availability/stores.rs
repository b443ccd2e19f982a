//! Servers on MySQL and Redis. The crate `knot-stores` tests each kind of failover.

use std::{fs, time::Duration};

use knot_test_databases::{MariaDb, Redis, RedisSentinel, Replicated as _};
use knot_test_support::cluster::{Server, TestCluster};
use serde_json::json;

use super::load::Load;
use crate::{accounts::second_factor::Phone, api::fixture::Client};

#[test]
#[ignore = "slow"]
fn a_cluster_of_three_stores_survives_outages_of_its_databases() {
    let (Some(mut mysql), Some(mut redis)) = (MariaDb::start(), RedisSentinel::start()) else {
        return;
    };
    let stores = [mysql.url(), redis.url(), "sqlite".to_owned()];
    let cluster = TestCluster::start_custom(3, |n, server| server.set("KNOT_STORE", &stores[n]));
    let space = cluster.create_running_space("dev", 0);
    let password = cluster.servers[0].succeed(&["admin", "maya"]).trim().to_owned();
    let phone = cluster.block_on(async {
        let visitor = Client { token: None, ..Client::admin(&cluster, 0) };
        let signed_in =
            visitor.post("/sign-in", json!({"user": "maya", "password": password})).await;
        Phone::set_up(&Client { cookies: signed_in.cookies(), ..visitor }).await.0
    });
    let load = Load::start(&cluster, &Client::admin(&cluster, 1), Duration::from_millis(200));

    mysql.kill();
    cluster.wait_for_readiness(0, 503, "store: failed");
    cluster.wait_for_doctor(2, "cannot reach the database");
    assert_eq!(cluster.space(2, &space)["observed"], "running");
    // It misses revocations now, and its peers do not.
    cluster.get(0, "/spaces").problem("not_writable");
    cluster.post(0, "/groups", json!({"name": "refused"})).problem("not_writable");
    // Users still sign in, and each code still works once.
    let sign_in = json!({"user": "maya", "password": password, "code": phone.code(1)});
    cluster.post(0, "/sign-in", sign_in.clone()).ok();
    assert!(
        cluster
            .post(0, "/sign-in", sign_in)
            .problem("invalid_credentials")
            .contains("already used")
    );
    mysql.restart();

    redis.fail_over();
    load.failures();
    cluster.wait_until_ready(0);
    load.verify(&cluster, &[0, 1, 2]);
}

#[test]
#[ignore = "slow"]
fn a_server_starts_and_signs_users_in_while_its_database_is_down() {
    let Some(mut redis) = Redis::start() else { return };
    let stores = [redis.url(), "sqlite".to_owned()];
    let mut cluster =
        TestCluster::start_custom(2, |n, server| server.set("KNOT_STORE", &stores[n]));
    let space = cluster.create_running_space("dev", 0);
    let password = cluster.servers[1].succeed(&["admin", "maya"]).trim().to_owned();
    cluster.wait_for(1, &space, "observed", "running");
    let instances = cluster.instances(&space);
    cluster.servers[0].stop();
    redis.kill();
    cluster.write(1, "before");

    cluster.run(0);
    cluster.wait_for_readiness(0, 503, "store: failed");
    cluster.wait_for_doctor(1, "cannot reach the database");
    cluster.write(1, "meanwhile");
    cluster.wait_for_write(0, "meanwhile");
    cluster.post(0, "/groups", json!({"name": "refused"})).problem("not_writable");
    let sign_in = json!({"user": "maya", "password": password, "token_name": "laptop"});
    let signed_in = cluster.post(0, "/sign-in", sign_in).ok();
    assert_eq!(signed_in["temporary"], true);
    for n in 0..2 {
        let listed =
            cluster.user(n).with_token(signed_in["token"].as_str().unwrap()).knot("user ls");
        assert!(listed.contains("maya"), "{listed}");
    }
    cluster.knot(0, "space exec dev -- true");

    redis.restart();
    cluster.servers[0].wait_for_log("the database is back");
    cluster.wait_until_ready(0);
    cluster.write(0, "afterwards");
    cluster.wait_for_write(0, "before");
    assert_eq!(cluster.space(0, &space)["generation"], "1.1");
    assert_eq!(cluster.instances(&space), instances);
}

#[test]
#[ignore = "slow"]
fn an_emptied_database_is_filled_from_the_peers() {
    let Some(redis) = Redis::start() else { return };
    let stores = [redis.url(), "sqlite".to_owned()];
    let mut cluster =
        TestCluster::start_custom(2, |n, server| server.set("KNOT_STORE", &stores[n]));
    cluster.write(0, "before");
    cluster.servers[0].stop();
    cluster.run(0);
    redis.command("FLUSHALL");
    cluster.servers[0].wait_for_log("database rebuilt");
    cluster.wait_until_ready(0);
    assert!(cluster.written(0).contains("before"));
}

#[test]
#[ignore = "slow"]
fn a_server_migrates_to_redis_and_to_mysql() {
    let (Some(mysql), Some(redis)) = (MariaDb::start(), Redis::start()) else { return };
    let mut cluster = TestCluster::start_custom(1, |_, _| ());
    for (n, pair) in ["sqlite", &redis.url(), &mysql.url()].windows(2).enumerate() {
        cluster.write(0, &format!("write-{n}"));
        let (server, migrate) = (&mut cluster.servers[0], ["store", "migrate", pair[0], pair[1]]);
        assert!(server.try_command(&migrate).unwrap_err().contains("in use"));
        server.stop();
        server.set("KNOT_STORE", pair[1]);
        assert!(server.try_command(&["run"]).unwrap_err().contains("store migrate"));
        assert!(server.succeed(&migrate).contains("Copied and verified"));
        cluster.run(0);
        assert_eq!(cluster.written(0).len(), n + 1);
    }
}

#[test]
#[ignore = "slow"]
fn a_server_trusts_the_authorities_of_its_machine() {
    let (files, pair) = (
        tempfile::tempdir().unwrap(),
        rcgen::generate_simple_self_signed(["127.0.0.1".into()]).unwrap(),
    );
    let (certificate, key) = (files.path().join("own.pem"), files.path().join("own.key"));
    fs::write(&certificate, pair.cert.pem()).unwrap();
    fs::write(&key, pair.signing_key.serialize_pem()).unwrap();
    let (certificate, key) = (certificate.display(), key.display());
    let settings = format!(
        "port 0\ntls-port {{port}}\ntls-auth-clients no\ntls-cert-file {certificate}\ntls-key-file {key}"
    );
    let Some(redis) = Redis::start_with(&settings) else { return };
    let mut server = Server::new(files.path(), "alpha");
    server.set("KNOT_STORE", redis.url() + "?tls=true");
    server.set("SSL_CERT_FILE", certificate);
    server.write_config();
    server.succeed(&["init"]);
    assert_eq!(redis.command("EXISTS {knot}:owner"), "1");
}

#[test]
#[ignore = "slow"]
fn fenced_while_idle() {
    let Some(redis) = Redis::start() else { return };
    let mut cluster =
        TestCluster::start_custom(1, |_, server| server.set("KNOT_STORE", redis.url()));
    let mut copy = Server::new(cluster.directory.path(), "copy");
    fs::copy(cluster.servers[0].data.join("identity"), copy.data.join("identity")).unwrap();
    copy.set("KNOT_STORE", redis.url());
    copy.write_config();
    copy.run();
    assert_eq!(cluster.servers[0].wait_for_end().code(), Some(78));
    cluster.servers[0].wait_for_log("has taken over the database");
}
