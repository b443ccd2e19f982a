//! Files that a program writes through a memory map.

use std::{
    fs::{self, File},
    io::{Read as _, Write as _},
    os::unix::fs::MetadataExt as _,
    path::Path,
    process::{Child, Command, Stdio},
};

use knot_protocol::{
    agent::files::{FileTime, Item, Problem},
    clock::Timestamp,
};
use tempfile::{TempDir, tempdir, tempdir_in};

use super::{later, read, stream};

/// Writes each byte from stdin to the start of the map, once the kernel's coarse clock has advanced.
const PROGRAM: &str = "
import mmap, os, sys, time
file = os.open(sys.argv[1], os.O_RDWR)
memory = mmap.mmap(file, 0)
while byte := os.read(0, 1):
    while time.clock_gettime_ns(5) <= os.fstat(file).st_ctime_ns: pass
    memory[:1] = byte
    os.write(1, byte)
";

struct Mapped(Child);

impl Mapped {
    fn create(root: &Path, size: usize) -> Self {
        fs::write(root.join("mapped"), vec![b'0'; size]).unwrap();
        let mut python = Command::new("python3");
        python.args(["-c", PROGRAM]).arg(root.join("mapped"));
        let mut mapped = Self(python.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        mapped.write(b'1');
        mapped
    }

    fn write(&mut self, byte: u8) {
        self.0.stdin.as_mut().unwrap().write_all(&[byte]).unwrap();
        self.0.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    }
}

impl Drop for Mapped {
    fn drop(&mut self) {
        self.0.wait().ok();
    }
}

fn on_disk_and_in_memory() -> [TempDir; 2] {
    [tempdir().unwrap(), tempdir_in("/dev/shm").unwrap()]
}

fn data(mut items: Vec<Item>) -> Vec<Item> {
    items.retain(|item| matches!(item, Item::Data(_)));
    items
}

#[test]
fn a_further_write_to_a_page_changes_the_stamp() {
    for earlier_files in [0, 40] {
        for root in &on_disk_and_in_memory() {
            let root = root.path();
            (0..earlier_files).for_each(|n| fs::write(root.join(n.to_string()), "same").unwrap());
            let mut mapped = Mapped::create(root, 1);
            let first = stream(root, &[], later);
            assert_eq!(data(stream(root, &first, later)), []);
            mapped.write(b'2');
            assert_eq!(data(stream(root, &first, later)), [Item::Data("2".into())], "{root:?}");
        }
    }
}

#[test]
fn a_write_during_the_reading_is_named() {
    for now in [later, || Timestamp(0)] {
        for root in on_disk_and_in_memory() {
            let (mut mapped, mut causes) = (Mapped::create(root.path(), 2 << 20), Vec::new());
            let mut emit = |item| {
                match item {
                    Item::Entry(entry) if entry.path == "mapped" => mapped.write(b'2'),
                    Item::Problem(problem) => causes.push(problem.cause),
                    _ => {}
                }
                Ok(())
            };
            read(&File::open(root.path()).unwrap(), Default::default(), now, &mut emit).unwrap();
            assert_eq!(causes, [Problem::CHANGED], "{root:?}");
        }
    }
}

#[test]
fn the_stamps_of_older_agents_match_no_file() {
    let root = tempdir().unwrap();
    fs::write(root.path().join("file"), "new").unwrap();
    let found = fs::metadata(root.path().join("file")).unwrap();
    let mut older = stream(root.path(), &[], later);
    let Item::Entry(entry) = &mut older[1] else { panic!("{older:?}") };
    entry.changed = Some(FileTime(found.ctime(), found.ctime_nsec().try_into().unwrap()));
    assert_eq!(data(stream(root.path(), &older, later)), [Item::Data("new".into())]);
}
