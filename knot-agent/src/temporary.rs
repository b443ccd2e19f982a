//! Chooses the directory for the agent's own files and sockets. Users empty temporary directories, so these come last.

use std::{env, fs, io, os::unix::fs::PermissionsExt as _, path::Path};

use knot_protocol::agent::RUNTIME_PATH;
use uuid::Uuid;

use crate::processes;

/// The directories that a container prefers. Both are in memory, so no saved image has them.
pub(crate) const IN_MEMORY: [&str; 2] = [RUNTIME_PATH, "/dev/shm"];
/// The beginning of the names of the agent's entries. In a temporary directory, the dot hides them from `rm -rf *`.
pub(crate) const PREFIX: &str = ".knot-";

/// Returns a name that no other entry has.
pub(crate) fn unique_name() -> String {
    format!("{PREFIX}{}", Uuid::new_v4().simple())
}

/// Calls `create` with each directory until it succeeds. Fails with the error of `TMPDIR`.
pub(crate) fn create<T>(create: impl Fn(&Path) -> io::Result<T>) -> io::Result<T> {
    let is_init = processes::is_init();
    // Without a mount from its driver, root can still write to the `/dev` of a container.
    if is_init && fs::create_dir(RUNTIME_PATH).is_ok() {
        fs::set_permissions(RUNTIME_PATH, fs::Permissions::from_mode(0o755)).ok();
    }
    let preferred = IN_MEMORY.iter().filter(|_| is_init);
    if let Some(created) = preferred.map(Path::new).find_map(|parent| create(parent).ok()) {
        return Ok(created);
    }
    let others = ["/tmp", "/dev/shm"].map(Path::new);
    create(&env::temp_dir())
        .or_else(|error| others.iter().find_map(|other| create(other).ok()).ok_or(error))
}
