//! A power cut: only what a server has synchronised to its disk is left.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::Command,
};

use knot_test_support::{cluster::TestCluster, engine::have, leftovers::kill_all_below};
use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

/// A file system in a file, which plays the disk. The kernel writes to it only when it is told to, or
/// after half a minute.
struct Disk(TempDir);

impl Disk {
    /// Returns `None` if the test may not mount anything.
    fn new() -> Option<Self> {
        let disk = Self(tempfile::tempdir().unwrap());
        fs::create_dir(disk.data()).unwrap();
        File::create(disk.image()).unwrap().set_len(256 << 20).unwrap();
        let is_formatted = succeeds(Command::new("mkfs.ext4").arg("-q").arg(disk.image()));
        have("mkfs.ext4 and the right to mount", is_formatted && disk.mount()).then_some(disk)
    }

    fn image(&self) -> PathBuf {
        self.0.path().join("image")
    }

    fn data(&self) -> PathBuf {
        self.0.path().join("data")
    }

    fn mount(&self) -> bool {
        succeeds(
            Command::new("mount")
                .args(["-o", "loop,commit=600"])
                .arg(self.image())
                .arg(self.data()),
        )
    }

    fn unmount(&self) -> bool {
        succeeds(Command::new("umount").arg("--lazy").arg(self.data()))
    }

    /// Loses everything that the kernel has not written to the disk yet.
    fn cut_power(&self) {
        let copy = self.0.path().join("copy");
        assert!(succeeds(Command::new("cp").arg("--sparse=always").arg(self.image()).arg(&copy)));
        assert!(self.unmount());
        fs::rename(copy, self.image()).unwrap();
        assert!(self.mount());
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        kill_all_below(self.0.path());
        self.unmount();
    }
}

fn succeeds(command: &mut Command) -> bool {
    command.status().is_ok_and(|status| status.success())
}

#[test]
fn acknowledged_writes_and_their_entries_survive_a_power_cut() {
    let Some(disk) = Disk::new() else { return };
    let mut cluster = TestCluster::start_custom(1, |_, server| server.data = disk.data());
    cluster.apply(0, "name: plain\nplatform: manual\n");
    let mut expected = Vec::new();
    for name in ["first", "second"] {
        let path = format!("/spaces/{name}");
        let send = |method, body| cluster.try_request(0, method, &path, body).unwrap();
        let gone = format!("{name}-gone");
        for name in [name, &gone] {
            cluster.post(0, "/spaces", json!({"name": name, "template": "plain"})).ok();
        }
        // A query writes the entries so far. Their memos must not add them again.
        cluster.get(0, "/activity").ok();
        let edited = send(Method::PATCH, Some(json!({"note": "kept"}))).ok();
        assert!(cluster.delete_space(0, &gone).status.is_success());
        let (path, renamed) = (format!("{path}-renamed"), format!("{name}-renamed"));
        send(Method::PATCH, Some(json!({"name": renamed}))).ok();
        cluster.kill(0);
        fs::write(disk.data().join("unsynchronised"), "lost").unwrap();
        disk.cut_power();
        assert!(fs::read(disk.data().join("unsynchronised")).unwrap_or_default().is_empty());

        // Nothing has synchronised the fixture's own file.
        cluster.servers[0].write_config();
        cluster.run(0);
        assert_eq!(cluster.get(0, &path).ok()["note"], "kept");
        assert!(cluster.get(0, &format!("/spaces/{gone}")).status.is_client_error());
        expected.extend(
            [
                ("create", name),
                ("create", &gone),
                ("change", name),
                ("delete", &gone),
                ("change", &renamed),
            ]
            .map(|(verb, name)| format!("{verb}-space {name}")),
        );
        let activity = cluster.get(0, "/activity").ok();
        let mut entries = activity["entries"].as_array().unwrap().clone();
        entries.retain(|entry| entry["action"].as_str().unwrap().ends_with("-space"));
        let describe = |entry: &Value| {
            format!(
                "{} {}",
                entry["action"].as_str().unwrap(),
                entry["objects"][0]["name"].as_str().unwrap()
            )
        };
        assert_eq!(entries.iter().rev().map(describe).collect::<Vec<_>>(), expected);
        let (change, create) = (&entries[2], &entries[3]);
        assert_eq!(change["objects"][0]["change"], edited["heads"][0]);
        for field in ["user", "credential", "address", "server", "outcome"] {
            assert_eq!(change[field], create[field], "{field}");
        }
    }
}
