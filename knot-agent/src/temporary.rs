//! Chooses the directory for the agent's own files and sockets.

use std::{
    env, io,
    path::{Path, PathBuf},
};

use crate::processes;

/// The first choice in a container. No saved image has it, and it outlasts `rm -rf /tmp/*` and a mount on `/tmp`.
pub(crate) const IN_MEMORY: &str = "/dev/shm";
/// The beginning of the names of the agent's entries.
pub(crate) const PREFIX: &str = "knot-";

/// Calls `create` with each directory for temporary files until it succeeds. Fails with the first error.
pub(crate) fn create<T>(create: impl Fn(&Path) -> io::Result<T>) -> io::Result<T> {
    let mut parents: [PathBuf; 3] = [env::temp_dir(), "/tmp".into(), IN_MEMORY.into()];
    if processes::is_init() {
        parents.rotate_right(1);
    }
    let [first, others @ ..] = &parents;
    create(first).or_else(|error| others.iter().find_map(|other| create(other).ok()).ok_or(error))
}
