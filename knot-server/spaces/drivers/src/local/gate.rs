//! The files through which the server talks to the [gate](knot_core::agent::gate) in a space's launcher.

use std::{
    fs::{self, File, OpenOptions, Permissions},
    io::{self, Read as _, Seek as _, SeekFrom},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use futures_util::{Stream, StreamExt as _, stream};
use knot_core::agent::gate::Rules;
use knot_gate::Gate;
use rustix::fs::{Mode, OFlags, openat};
use tokio::time::sleep;

use super::files::write_atomically;

const RULES: &str = "rules";
/// The directory with the rules. Only the launcher, which opens it with the server's rights, gets past its parent.
const INNER: &str = "inner";
const REPORTS: &str = "reports";
/// How often to look for new reports.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Creates the directory of a gate. The launcher reads the rules as the space's user, and the space cannot see it.
pub(super) fn create(directory: &Path, rules: &Rules) -> io::Result<()> {
    fs::create_dir(directory)?;
    fs::set_permissions(directory, Permissions::from_mode(0o700))?;
    fs::create_dir(directory.join(INNER))?;
    fs::set_permissions(directory.join(INNER), Permissions::from_mode(0o711))?;
    File::create_new(directory.join(REPORTS))?.set_permissions(Permissions::from_mode(0o600))?;
    set_rules(directory, rules)
}

/// Replaces the rules. Does nothing if the space has no gate.
pub(super) fn set_rules(directory: &Path, rules: &Rules) -> io::Result<()> {
    let (mut directory, mut rules) = (directory.to_owned(), rules.clone());
    match directory.join(INNER).try_exists()? {
        true => directory.push(INNER),
        // A gate that release 0.2 has started runs until its space stops, and must get stricter rules. All users of
        // the machine can read them, so they lack the proxy and its password.
        false => rules.upstream = None,
    }
    match directory.try_exists()? {
        true => write_atomically(&directory.join(RULES), &serde_json::to_vec(&rules)?, 0o644),
        false => Ok(()),
    }
}

/// Returns the gate with these files. It still works after the launcher has given up its privileges.
pub(super) fn open(directory: &Path) -> io::Result<Gate> {
    let reports = OpenOptions::new().append(true).open(directory.join(REPORTS))?;
    let directory = File::open(directory.join(INNER))?;
    let rules = move || {
        let file = openat(&directory, RULES, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
        io::read_to_string(File::from(file)).map(String::into_bytes)
    };
    Ok(Gate::new(rules, reports))
}

/// Returns all reports, and then each new one. The gate limits their number.
pub(super) fn reports(directory: PathBuf) -> impl Stream<Item = String> {
    let batches = stream::unfold((directory.join(REPORTS), 0), |(path, offset)| async move {
        while fs::metadata(&path).ok()?.len() <= offset {
            sleep(POLL_INTERVAL).await;
        }
        let (mut file, mut text) = (File::open(&path).ok()?, String::new());
        file.seek(SeekFrom::Start(offset)).ok()?;
        let length = file.read_to_string(&mut text).ok()?;
        Some((Vec::from_iter(text.lines().map(str::to_owned)), (path, offset + length as u64)))
    });
    batches.flat_map(stream::iter)
}
