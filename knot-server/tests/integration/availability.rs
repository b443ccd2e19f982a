//! Tests of high availability with real servers: damaged databases, full disks, frozen servers, drains,
//! load balancers, other databases and versions, and monitoring.

mod absent;
mod alternating;
pub(crate) mod balancers;
mod cut_off;
mod drain;
mod families;
mod frozen;
pub(crate) mod full_disk;
pub(crate) mod load;
mod monitoring;
mod network;
mod placement;
mod rebuild;
pub(crate) mod runbook;
mod stores;
mod traces;
mod versions;

use std::{collections::BTreeSet, fs, os::unix::fs::FileExt as _};

use knot_test_support::wait::eventually;
use rusqlite::Connection;
use serde_json::json;

use crate::three::fixture::{Server, TestCluster};

const PAGE_SIZE: u32 = 4_096;

impl TestCluster {
    /// Returns the status and the text at a URL, if its server responds.
    pub(crate) fn fetch(&self, url: &str) -> Option<(u16, String)> {
        self.block_on(async {
            let response = self.admin(0).http.get(url).send().await.ok()?;
            Some((response.status().as_u16(), response.text().await.ok()?))
        })
    }

    /// Waits until `/readyz?verbose` has this status and contains a text.
    #[track_caller]
    fn wait_for_readiness(&self, n: usize, status: u16, text: &str) {
        let url = format!("http://{}/readyz?verbose", self.http(n));
        eventually(text, || self.fetch(&url).filter(|got| got.0 == status && got.1.contains(text)));
    }

    #[track_caller]
    pub(crate) fn wait_until_ready(&self, n: usize) {
        self.wait_for_readiness(n, 200, "ready\n");
    }

    /// Waits until `knot-server doctor` prints a text, and returns its output.
    #[track_caller]
    pub(crate) fn wait_for_doctor(&self, n: usize, text: &str) -> String {
        eventually(text, || {
            let (Ok(output) | Err(output)) = self.servers[n].try_command(&["doctor"]);
            output.contains(text).then_some(output)
        })
    }

    /// Creates a group, as an example of a write.
    #[track_caller]
    pub(crate) fn write(&self, n: usize, name: &str) {
        self.post(n, "/groups", json!({"name": name})).ok();
    }

    /// Returns the names of all groups.
    pub(crate) fn written(&self, n: usize) -> BTreeSet<String> {
        let list = self.get(n, "/groups").ok();
        let groups = list["groups"].as_array().unwrap().iter();
        groups.map(|group| group["name"].as_str().unwrap().to_owned()).collect()
    }

    #[track_caller]
    pub(crate) fn wait_for_write(&self, n: usize, name: &str) {
        eventually(name, || self.written(n).contains(name).then_some(()));
    }
}

/// Ways to damage the database of a stopped server.
impl Server {
    pub(crate) fn database(&self) -> Connection {
        Connection::open(self.data.join("knot.db")).unwrap()
    }

    /// Overwrites the first page of a table or an index.
    fn zero_root(&self, table: &str) {
        let query = "SELECT rootpage FROM sqlite_schema WHERE name = ?1";
        let page = self.database().query_row(query, [table], |row| row.get(0)).unwrap();
        self.zero_page(page);
    }

    fn zero_page(&self, page: u32) {
        let file = fs::File::options().write(true).open(self.data.join("knot.db")).unwrap();
        file.write_all_at(&[0; PAGE_SIZE as usize], ((page - 1) * PAGE_SIZE).into()).unwrap();
    }

    pub(crate) fn lose_database(&mut self) {
        self.kill();
        fs::remove_file(self.data.join("knot.db")).unwrap();
        fs::remove_file(self.data.join("knot.db-wal")).ok();
    }
}
