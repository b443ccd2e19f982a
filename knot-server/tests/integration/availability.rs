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

use std::{fs, os::unix::fs::FileExt as _};

use knot_test_support::cluster::Server;
use rusqlite::Connection;

const PAGE_SIZE: u32 = 4_096;

/// Ways to damage the database of a stopped server.
pub(crate) trait Damage {
    fn database(&self) -> Connection;
    /// Overwrites the first page of a table or an index.
    fn zero_root(&self, table: &str);
    fn zero_page(&self, page: u32);
}

impl Damage for Server {
    fn database(&self) -> Connection {
        Connection::open(self.data.join("knot.db")).unwrap()
    }

    fn zero_root(&self, table: &str) {
        let query = "SELECT rootpage FROM sqlite_schema WHERE name = ?1";
        let page = self.database().query_row(query, [table], |row| row.get(0)).unwrap();
        self.zero_page(page);
    }

    fn zero_page(&self, page: u32) {
        let file = fs::File::options().write(true).open(self.data.join("knot.db")).unwrap();
        file.write_all_at(&[0; PAGE_SIZE as usize], ((page - 1) * PAGE_SIZE).into()).unwrap();
    }
}
