//! Chooses the directory for the agent's own files and sockets. Users empty temporary directories, so these come last.

use std::{
    env, fs, io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use knot_protocol::agent::{RUNTIME_PATH, RUNTIME_VARIABLE};
use uuid::Uuid;

use crate::processes;

/// The directories that a container prefers. Both are in memory, so no saved image has them.
pub(crate) const IN_MEMORY: [&str; 2] = [RUNTIME_PATH, "/dev/shm"];
/// The beginning of the names of the agent's entries. In a temporary directory, the dot hides them from `rm -rf *`.
pub(crate) const PREFIX: &str = ".knot-";
/// Maximum length of the path of a socket, in bytes.
const MAX_SOCKET_PATH: usize = 107;

/// Returns a name that no other entry has.
pub(crate) fn unique_name() -> String {
    format!("{PREFIX}{}", Uuid::new_v4().simple())
}

/// Fails if a path is too long for a socket.
pub(crate) fn check_socket(path: &Path) -> io::Result<()> {
    let too_long = || io::Error::other(format!("{} is too long for a socket", path.display()));
    (path.as_os_str().len() <= MAX_SOCKET_PATH).then_some(()).ok_or_else(too_long)
}

/// Calls `create` with each directory until it succeeds. Fails with the error of `TMPDIR`.
pub(crate) fn create<T>(create: impl Fn(&Path) -> io::Result<T>) -> io::Result<T> {
    let is_init = processes::is_init();
    // Without a mount from its driver, root can still write to the `/dev` of a container.
    if is_init && fs::create_dir(RUNTIME_PATH).is_ok() {
        fs::set_permissions(RUNTIME_PATH, fs::Permissions::from_mode(0o755)).ok();
    }
    let [own, shared] = IN_MEMORY.map(|path| is_init.then(|| PathBuf::from(path)));
    let of_driver = env::var_os(RUNTIME_VARIABLE).map(PathBuf::from);
    let mut preferred = [own, of_driver, shared].into_iter().flatten();
    if let Some(created) = preferred.find_map(|parent| create(&parent).ok()) {
        return Ok(created);
    }
    let others = ["/tmp", "/dev/shm"].map(Path::new);
    create(&env::temp_dir())
        .or_else(|error| others.iter().find_map(|other| create(other).ok()).ok_or(error))
}
