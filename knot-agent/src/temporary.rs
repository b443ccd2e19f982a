//! Chooses the directory for the agent's own files and sockets. Users empty temporary directories, so these come last.

mod claim;

use std::{
    env,
    fs::{self, File},
    io,
    os::{
        fd::AsRawFd as _,
        unix::{fs::PermissionsExt as _, net::UnixListener},
    },
    path::{Path, PathBuf},
    sync::OnceLock,
};

use knot_protocol::agent::{RUNTIME_PATH, RUNTIME_VARIABLE};
use rustix::{
    fs::{StatVfsMountFlags, statvfs},
    process::geteuid,
};
use uuid::Uuid;

use self::claim::Claim;
use crate::{account::Account, processes};

/// The directories that a container prefers. Both are in memory, so no saved image has them.
pub(crate) const IN_MEMORY: [&str; 2] = [RUNTIME_PATH, "/dev/shm"];
/// The beginning of the names of the agent's entries. In a temporary directory, the dot hides them from `rm -rf *`.
pub(crate) const PREFIX: &str = ".knot-";
/// Maximum length of the path of a socket, in bytes.
const MAX_SOCKET_PATH: usize = 107;
/// The name of the directory that the agents of a machine share, in [`RUN`] or among the state of a user's programs.
const AGENTS: &str = "knot-agent";
/// Root's place for sockets. Unlike its home directory, it is open to other users.
const RUN: &str = "/run";

/// The result of [`prepare`].
static PLACES: OnceLock<Places> = OnceLock::new();

struct Places {
    /// The directory for small files and sockets.
    own: PathBuf,
    /// A short path of `own`, for processes of the agent's user.
    short: PathBuf,
    /// A directory on a disk, in which programs can run.
    roomy: Option<PathBuf>,
}

/// Keeps the directories of [`prepare`]. Dropping it removes those that no driver has provided.
pub(crate) struct Prepared {
    _handle: File,
    _claims: Vec<Claim>,
}

/// Finds directories for an agent that has no container of its own, and runs all commands as its own user.
///
/// They are those of its driver, or else new ones. `XDG_RUNTIME_DIR` is not among them, because a logout removes it.
pub(crate) fn prepare() -> Option<Prepared> {
    if processes::is_init() {
        return None;
    }
    let absolute = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let mut claims = Vec::<Claim>::new();
    let directories = match absolute(RUNTIME_VARIABLE) {
        Some(of_driver) => vec![of_driver],
        None => {
            let home = absolute("HOME").unwrap_or_else(|| Account::current().home.into());
            let parents = parents(absolute("XDG_STATE_HOME"), &home, geteuid().is_root());
            claims.extend(parents.iter().filter_map(|parent| Claim::new(parent).ok()));
            claims.iter().map(|claim| claim.path.clone()).collect()
        }
    };
    let Some((own, (handle, short))) =
        directories.iter().find_map(|path| Some((path.clone(), open_for_sockets(path).ok()?)))
    else {
        tracing::warn!(
            "the agent keeps its files in a temporary directory: it can create sockets nowhere else; set XDG_STATE_HOME"
        );
        return None;
    };
    let runs_programs =
        |path: &Path| statvfs(path).is_ok_and(|it| !it.f_flag.contains(StatVfsMountFlags::NOEXEC));
    let roomy = directories.into_iter().find(|path| !path.starts_with(RUN) && runs_programs(path));
    PLACES.set(Places { own, short, roomy }).ok()?;
    Some(Prepared { _handle: handle, _claims: claims })
}

/// Returns where an agent without a driver's directory creates its own, the best place for sockets first.
fn parents(state: Option<PathBuf>, home: &Path, is_root: bool) -> Vec<PathBuf> {
    let run = (is_root && state.is_none()).then(|| PathBuf::from(RUN));
    let state = state.unwrap_or_else(|| home.join(".local/state"));
    run.into_iter().chain([state]).map(|path| path.join(AGENTS)).collect()
}

/// Opens a directory, and returns a short path that lasts as long. Fails if its file system has no sockets.
fn open_for_sockets(directory: &Path) -> io::Result<(File, PathBuf)> {
    let handle = File::open(directory)?;
    let short = processes::own_directory().join(format!("fd/{}", handle.as_raw_fd()));
    let trial = short.join(unique_name());
    UnixListener::bind(&trial)?;
    fs::remove_file(trial)?;
    Ok((handle, short))
}

/// Returns the directory for programs that are too large for memory.
pub(crate) fn for_programs() -> PathBuf {
    PLACES.get().and_then(|places| places.roomy.clone()).unwrap_or_else(env::temp_dir)
}

/// Returns a path of a directory that is short enough for the socket `name` in it.
pub(crate) fn for_socket(directory: &Path, name: &str) -> io::Result<PathBuf> {
    let Err(too_long) = check_socket(&directory.join(name)) else {
        return Ok(directory.to_owned());
    };
    let shorten =
        |places: &Places| Some(places.short.join(directory.strip_prefix(&places.own).ok()?));
    PLACES.get().and_then(shorten).ok_or(too_long)
}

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
    let prepared = PLACES.get().map(|places| places.own.clone());
    let mut preferred = [own, prepared, of_driver, shared].into_iter().flatten();
    if let Some(created) = preferred.find_map(|parent| create(&parent).ok()) {
        return Ok(created);
    }
    let others = ["/tmp", "/dev/shm"].map(Path::new);
    create(&env::temp_dir())
        .or_else(|error| others.iter().find_map(|other| create(other).ok()).ok_or(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_visiting_agent_stays_among_its_users_state_and_root_prefers_run() {
        let at_home = "/home/dev/.local/state/knot-agent";
        for (state, is_root, expected) in [
            (None, false, vec![at_home]),
            (None, true, vec!["/run/knot-agent", at_home]),
            (Some("/state"), true, vec!["/state/knot-agent"]),
        ] {
            let found = parents(state.map(PathBuf::from), Path::new("/home/dev"), is_root);
            assert_eq!(found, Vec::from_iter(expected.into_iter().map(PathBuf::from)));
        }
    }
}
