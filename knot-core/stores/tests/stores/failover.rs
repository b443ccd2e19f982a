//! Failovers under load.

use std::{
    sync::mpsc::{self, SyncSender},
    thread,
};

use knot_core::store::{Error, Store};
use knot_stores::RemoteStore;
use knot_test_databases::{
    Galera, MariaDbPair, MySqlPair, RedisCluster, RedisSentinel, Replicated,
};

use crate::{
    data::{edit, edited},
    databases::{Client, wait_until_available},
};

/// The writer may be this many commits ahead of the test.
const LEAD: usize = 100;

#[test]
#[ignore = "slow, often"]
fn mariadb_with_a_replica_loses_nothing() {
    loses_nothing(MariaDbPair::start(), |_| {});
}

#[test]
#[ignore = "slow, often"]
fn mariadb_with_a_lagging_replica_loses_nothing() {
    loses_nothing(MariaDbPair::start(), MariaDbPair::lag);
}

#[test]
#[ignore = "slow, often"]
fn mysql_with_a_replica_loses_nothing() {
    loses_nothing(MySqlPair::start(), |_| {});
}

#[test]
#[ignore = "slow, often"]
fn valkey_sentinel_loses_nothing() {
    loses_nothing(RedisSentinel::start_valkey(), |_| {});
}

#[test]
#[ignore = "slow, often"]
fn galera_loses_nothing() {
    loses_nothing(Galera::start(), |_| {});
}

#[test]
#[ignore = "slow, often"]
fn redis_sentinel_with_a_lagging_replica_loses_nothing() {
    loses_nothing(RedisSentinel::start(), RedisSentinel::lag);
}

#[test]
#[ignore = "slow, often"]
fn redis_cluster_loses_nothing() {
    loses_nothing(RedisCluster::start(), |_| {});
}

fn loses_nothing<D: Replicated>(database: Option<D>, before_failover: impl FnOnce(&D)) {
    let Some(mut database) = database else { return };
    let client = Client::new(&database.url());
    let store = client.connect();
    let mut acknowledged = Vec::new();
    thread::scope(|scope| {
        let (sender, commits) = mpsc::sync_channel(LEAD);
        scope.spawn(move || write(store, &sender));
        let mut wait_for_new_commits = || acknowledged.extend(commits.iter().take(LEAD + 20));
        wait_for_new_commits();
        before_failover(&database);
        wait_for_new_commits();
        database.fail_over();
        wait_for_new_commits();
    });
    let mut store = client.connect();
    assert!(!store.may_be_stale());
    let stored = edited(&mut store);
    acknowledged.retain(|number| !stored.contains(number));
    assert!(acknowledged.is_empty(), "lost commits: {acknowledged:?}");
}

/// Commits edits and reports those that succeed, until the receiver is dropped.
fn write(mut store: RemoteStore, acknowledged: &SyncSender<u32>) {
    for number in 0..u32::MAX {
        match store.commit(&edit(number)) {
            Ok(()) if acknowledged.send(number).is_err() => return,
            Err(Error::Away(_)) => wait_until_available(&mut store),
            result => result.unwrap(),
        }
    }
}
