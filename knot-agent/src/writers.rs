//! Finds programs that keep a file open for writing. Deleting that file would lose their later writes in silence.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs,
    io::{self, Write as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::ExitCode,
    thread,
    time::Duration,
};

pub use knot_protocol::agent::workspace::FIND_WRITER;

/// A program that closes the file within this time opens it by its path again.
const BRIEF: Duration = Duration::from_millis(200);
/// The link of a descriptor has this permission if it is open for writing.
const OWNER_MAY_WRITE: u32 = 0o200;

/// Carries out [`FIND_WRITER`].
#[expect(clippy::disallowed_methods, reason = "the time is what is measured")]
pub fn run(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let directories = Vec::from_iter(arguments.map(PathBuf::from));
    let mut found = open_in(&directories);
    if !found.is_empty() {
        thread::sleep(BRIEF);
        found = &found & &open_in(&directories);
    }
    if let Some((process, file)) = found.first() {
        let name = fs::read_to_string(format!("/proc/{process}/comm")).unwrap_or_default();
        writeln!(
            io::stdout(),
            "process {process} ({}) is writing {}",
            name.trim_end(),
            file.display()
        )
        .ok();
    }
    ExitCode::SUCCESS
}

/// Returns the id of each visible process with each file below these directories that it has open for writing.
fn open_in(directories: &[PathBuf]) -> BTreeSet<(u32, PathBuf)> {
    let entries = |path: &Path| fs::read_dir(path).into_iter().flatten().flatten();
    let mut found = BTreeSet::new();
    for entry in entries(Path::new("/proc")) {
        let Some(process) = entry.file_name().to_str().and_then(|id| id.parse().ok()) else {
            continue;
        };
        for link in entries(&entry.path().join("fd")).map(|one| one.path()) {
            if let Ok(file) = fs::read_link(&link)
                && directories.iter().any(|one| file.starts_with(one))
                && link.symlink_metadata().is_ok_and(|own| own.mode() & OWNER_MAY_WRITE != 0)
                && link.metadata().is_ok_and(|target| target.nlink() > 0)
            {
                found.insert((process, file));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use std::{fs::File, process};

    use super::*;

    #[test]
    fn only_a_file_that_exists_and_is_open_for_writing_counts() {
        let (directory, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let root = directory.path().canonicalize().unwrap();
        let [log, read, gone] = ["log", "read", "gone"].map(|name| root.join(name));
        let _open =
            [&log, &gone, &other.path().join("log")].map(|path| File::create(path).unwrap());
        fs::write(&read, "").unwrap();
        let _read = File::open(&read).unwrap();
        fs::remove_file(gone).unwrap();
        // Other tests start processes, which briefly have copies of all descriptors.
        let own = open_in(&[root]).into_iter().filter(|(id, _)| *id == process::id());
        assert_eq!(Vec::from_iter(own), [(process::id(), log)]);
    }
}
