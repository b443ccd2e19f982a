//! A server whose Docker keeps its data on a small file system, which a test can fill.

use std::{fs, path::PathBuf, process::Command, sync::Arc};

use knot_test_support::{daemon::Daemon, engine::have_programs};

use crate::repositories::site::Site;

/// The size of the file system, in bytes. Only what a test writes takes room on this machine.
const SIZE: u64 = 2 << 30;

/// Starts the server and its engine, unless a program or a right is missing.
pub(crate) fn site() -> Option<Arc<Site>> {
    have_programs(&["mkfs.ext4", "fallocate"]).then_some(())?;
    Site::machines_with(1, "docker", |prefix| Daemon::start_on_disk(prefix, SIZE))
}

/// Fills the file system, or frees a part of it, so that this number of bytes is free.
pub(crate) fn leave_free(site: &Site, bytes: u64) {
    make_room(site);
    let length = free(site).checked_sub(bytes).expect("that much room").to_string();
    // A file's extents need blocks too, so the last bytes may not fit.
    Command::new("fallocate").args(["-l", &length]).arg(ballast(site)).output().unwrap();
    assert!(free(site).abs_diff(bytes) < 4 << 20, "{} bytes are free", free(site));
}

/// Undoes [`leave_free`].
pub(crate) fn make_room(site: &Site) {
    fs::remove_file(ballast(site)).ok();
}

/// Returns the number of free bytes.
pub(crate) fn free(site: &Site) -> u64 {
    let data = site.engine_data();
    assert!(Command::new("sync").arg("--file-system").arg(&data).status().unwrap().success());
    let table = Command::new("df").args(["-B1", "--output=avail"]).arg(&data).output().unwrap();
    String::from_utf8(table.stdout).unwrap().split_whitespace().last().unwrap().parse().unwrap()
}

fn ballast(site: &Site) -> PathBuf {
    site.engine_data().join("ballast")
}
