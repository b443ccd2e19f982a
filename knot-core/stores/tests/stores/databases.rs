//! Runs the same test on MariaDB, MySQL, Redis and Valkey.

use std::fmt::Debug;

use knot_core::{
    id::ServerId,
    store::{Error, Store},
    with_causes,
};
use knot_stores::{RemoteStore, StoreUrl};
use knot_test_databases::{MariaDb, PASSWORD, Redis, wait_until};
use tempfile::TempDir;
use uuid::Uuid;

/// Declares one test for each kind of database and each function.
macro_rules! on_each_database {
    ($($test:ident),+ $(,)?) => {$(
        mod $test {
            #[test]
            #[ignore = "slow, often"]
            fn mariadb() {
                let Some(database) = knot_test_databases::MariaDb::start() else { return };
                super::$test(database);
            }

            #[test]
            fn redis() {
                let Some(database) = knot_test_databases::Redis::start() else { return };
                super::$test(database);
            }

            #[test]
            #[ignore = "slow, often"]
            fn mysql() {
                let Some(database) = knot_test_databases::MariaDb::start_mysql() else { return };
                super::$test(database);
            }

            #[test]
            #[ignore = "slow, often"]
            fn valkey() {
                let Some(database) = knot_test_databases::Redis::start_valkey("") else { return };
                super::$test(database);
            }
        }
    )+};
}
pub(crate) use on_each_database;

pub(crate) trait Database {
    fn url(&self) -> String;
    fn port(&self) -> u16;
    fn kill(&mut self);
    fn restart(&mut self);
    /// Runs whichever of the two commands this database understands.
    fn run(&self, sql: &str, redis: &str) -> String;

    fn empty(&self) {
        self.run("DROP DATABASE knot; CREATE DATABASE knot", "FLUSHALL");
    }

    fn skip_fsync(&self) {
        self.run(
            "SET GLOBAL innodb_flush_log_at_trx_commit = 0 /*M! , sync_frm = 0 */",
            "CONFIG SET appendonly no",
        );
    }

    fn owner(&self) -> String {
        self.run("SELECT * FROM knot.knot_owner", "HGETALL {knot}:owner")
    }
}

impl Database for MariaDb {
    fn url(&self) -> String {
        self.url()
    }

    fn port(&self) -> u16 {
        self.port()
    }

    fn kill(&mut self) {
        self.kill();
    }

    fn restart(&mut self) {
        self.restart();
    }

    fn run(&self, sql: &str, _: &str) -> String {
        self.sql(sql)
    }
}

impl Database for Redis {
    fn url(&self) -> String {
        self.url()
    }

    fn port(&self) -> u16 {
        self.port()
    }

    fn kill(&mut self) {
        self.kill();
    }

    fn restart(&mut self) {
        self.restart();
    }

    fn run(&self, _: &str, redis: &str) -> String {
        self.command(redis)
    }
}

/// The settings for connecting a server to its store.
pub(crate) struct Client {
    pub(crate) url: StoreUrl,
    pub(crate) server: ServerId,
    pub(crate) dir: TempDir,
}

impl Client {
    pub(crate) fn new(url: &str) -> Self {
        let (url, dir) = (url.parse().unwrap(), tempfile::tempdir().unwrap());
        Self { url, server: ServerId(Uuid::nil()), dir }
    }

    /// Like [`Client::new`], for a database that skips `fsync`.
    pub(crate) fn unchecked(url: &str) -> Self {
        Self::new(&format!("{url}?check_fsync=false"))
    }

    pub(crate) fn try_connect(&self) -> Result<RemoteStore, Error> {
        RemoteStore::connect(&self.url, self.server, self.dir.path())
    }

    pub(crate) fn connect(&self) -> RemoteStore {
        self.try_connect().unwrap()
    }
}

pub(crate) fn wait_until_available(store: &mut RemoteStore) {
    wait_until("the store is available", || match store.check() {
        Err(Error::Away(_) | Error::Failed { .. }) => false,
        result => result.map(|()| true).unwrap(),
    });
}

/// Asserts that an error mentions `expected`, but not the password.
#[track_caller]
pub(crate) fn assert_fails_with(result: Result<impl Debug, Error>, expected: &str) {
    let message = with_causes(&result.unwrap_err());
    assert!(message.contains(expected) && !message.contains(PASSWORD), "{message}");
}
