//! Disks that can lose power. A killed process leaves its writes in the page cache, but a power cut does not.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::Command,
};

use knot_test_support::{
    cluster::Server,
    engine::{have, have_programs},
    leftovers::kill_all_below,
};
use tempfile::TempDir;

/// Writes each named file, and at once calls `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH` on its file system.
const SHUT_DOWN: &str = "import fcntl, os, struct, sys
for path in sys.argv[1:]:
    file = os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY)
    os.write(file, b'lost')
    fcntl.ioctl(file, 0x8004587D, struct.pack('I', 2))";
const PYTHON: &str = "/usr/bin/python3";

/// A file system in a file, which plays the disk. The kernel writes to it only at a sync, or after half a
/// minute.
pub(crate) struct Disk(TempDir);

impl Disk {
    /// Returns `None` if the test may not mount anything.
    pub(crate) fn new() -> Option<Self> {
        Self::with_options(&[])
    }

    /// Like [`Disk::new`], with options of `mkfs.ext4`.
    pub(crate) fn with_options(options: &[&str]) -> Option<Self> {
        let disk = have_programs(&[PYTHON]).then(|| Self(tempfile::tempdir().unwrap()))?;
        fs::create_dir(disk.data()).unwrap();
        File::create(disk.image()).unwrap().set_len(4 << 30).unwrap();
        let is_formatted =
            succeeds(Command::new("mkfs.ext4").arg("-q").args(options).arg(disk.image()));
        have("mkfs.ext4 and the right to mount", is_formatted && disk.mount()).then_some(disk)
    }

    fn image(&self) -> PathBuf {
        self.0.path().join("image")
    }

    /// Returns the mount point, for the data of a server.
    pub(crate) fn data(&self) -> PathBuf {
        self.0.path().join("data")
    }

    fn mount(&self) -> bool {
        let options = ["-o", "loop,commit=600,noinit_itable"];
        succeeds(Command::new("mount").args(options).arg(self.image()).arg(self.data()))
    }

    fn unmount(&self) -> bool {
        kill_all_below(self.0.path());
        succeeds(Command::new("umount").arg("--lazy").arg(self.data()))
    }

    /// Mounts a copy of the image, because the namespace of another test may still have the old mount.
    fn remount(&self) {
        let copy = self.0.path().join("copy");
        assert!(succeeds(Command::new("cp").arg("--sparse=always").arg(self.image()).arg(&copy)));
        assert!(self.unmount());
        fs::rename(copy, self.image()).unwrap();
        assert!(self.mount());
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.unmount();
    }
}

/// Loses all that the servers on these disks have not synchronised, and then kills them and their spaces.
pub(crate) fn cut_power(disks: &[Disk], servers: &mut [Server]) {
    let files = Vec::from_iter(disks.iter().map(|disk| disk.data().join("unsynchronised")));
    assert!(succeeds(Command::new(PYTHON).args(["-ISc", SHUT_DOWN]).args(&files)));
    servers.iter_mut().for_each(Server::kill);
    disks.iter().for_each(Disk::remount);
    for file in files {
        assert!(fs::read(&file).unwrap_or_default().is_empty(), "the cut has lost nothing");
        fs::remove_file(file).ok();
    }
    // Nothing has synchronised the fixture's own file.
    servers.iter().for_each(Server::write_config);
}

fn succeeds(command: &mut Command) -> bool {
    command.status().is_ok_and(|status| status.success())
}
