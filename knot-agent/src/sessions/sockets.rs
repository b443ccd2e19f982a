//! Unix sockets that the agent listens on.
//!
//! A socket file from an earlier start or a dead connection must not block the next connection. So
//! a socket on which nothing listens is replaced, and the listeners of one user share a socket: the
//! newest one gets the connections. A user who names no path always gets the same one, so that programs in `tmux` find
//! the forwarded SSH agent of a later connection.
//!
//! `sshd` replaces a socket only with `StreamLocalBindUnlink`. But in a volume, sockets survive a crash, and a
//! sleeping laptop holds its connection for a minute.

use std::{
    collections::HashMap,
    fs, io,
    os::unix::fs::{
        DirBuilderExt as _, FileTypeExt as _, MetadataExt as _, PermissionsExt as _, lchown,
    },
    path::{Path, PathBuf},
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use rustix::{
    io::Errno,
    net::{self, AddressFamily, SocketAddrUnix, SocketFlags, SocketType},
};
use tokio::net::{UnixListener, UnixStream};
use uuid::Uuid;

use super::turns::{Turn, Turns};

/// The name of a socket in a directory that was created for it.
const NAME: &str = "socket";

/// The sockets of the agent.
#[derive(Debug, Default)]
pub(super) struct Sockets {
    by_path: Mutex<HashMap<PathBuf, Weak<Socket>>>,
    /// The directory of each user who has named no path. It exists only while its socket does.
    directories: Mutex<HashMap<Uuid, PathBuf>>,
}

/// A socket. Dropping it deletes its file, and the directory that was created for it.
#[derive(Debug)]
struct Socket {
    listener: UnixListener,
    path: PathBuf,
    /// Device and inode of the file. Another file may have replaced it since.
    file: (u64, u64),
    directory: Option<PathBuf>,
    user: Option<Uuid>,
    turns: Turns,
}

/// One listener's share in a socket.
pub(super) struct Claim {
    socket: Arc<Socket>,
    turn: Turn,
}

impl Sockets {
    /// Listens on `path`, or in the user's directory if it is empty. Only the space's user can connect.
    pub(super) fn claim(
        &self,
        path: &str,
        listener: Uuid,
        user: Option<Uuid>,
    ) -> io::Result<Claim> {
        let (mut all, mut directories) = (self.by_path.lock(), self.directories.lock());
        all.retain(|_, socket| socket.strong_count() > 0);
        let usual =
            user.filter(|_| path.is_empty()).and_then(|user| directories.get(&user).cloned());
        let wanted = usual.as_ref().map_or_else(|| path.into(), |usual| usual.join(NAME));
        let socket = match all.get(&wanted).and_then(Weak::upgrade).filter(|own| own.exists()) {
            Some(socket) if user.is_some() && socket.user == user => socket,
            Some(_) => return Err(io::ErrorKind::AddrInUse.into()),
            None if path.is_empty() => {
                let directory = private_directory(usual)?;
                directories.extend(user.map(|user| (user, directory.clone())));
                Arc::new(Socket::bind(directory.join(NAME), Some(directory), user)?)
            }
            None => Arc::new(Socket::bind(wanted, None, user)?),
        };
        all.insert(socket.path.clone(), Arc::downgrade(&socket));
        Ok(Claim { turn: socket.turns.take(listener), socket })
    }
}

impl Claim {
    pub(super) fn path(&self) -> &Path {
        &self.socket.path
    }

    /// Gives the socket, and the directory that was created for it, to another user than the agent's.
    pub(super) fn given_to(self, owner: Option<(u32, u32)>) -> io::Result<Self> {
        if let Some((uid, gid)) = owner {
            let mut paths = self.socket.directory.iter().chain([&self.socket.path]);
            paths.try_for_each(|path| lchown(path, Some(uid), Some(gid)))?;
        }
        Ok(self)
    }

    /// Accepts the next connection that arrives while this is the socket's newest listener.
    pub(super) async fn accept(&self) -> io::Result<UnixStream> {
        Ok(self.turn.during(|| self.socket.listener.accept()).await?.0)
    }
}

impl Socket {
    fn bind(path: PathBuf, directory: Option<PathBuf>, user: Option<Uuid>) -> io::Result<Self> {
        if is_abandoned(&path) {
            fs::remove_file(&path)?;
        }
        let listener = UnixListener::bind(&path)?;
        let (file, turns) = (identity(&path)?, Turns::default());
        let socket = Self { listener, path, file, directory, user, turns };
        fs::set_permissions(&socket.path, fs::Permissions::from_mode(0o600))?;
        Ok(socket)
    }

    /// Returns whether the path still leads to this socket.
    fn exists(&self) -> bool {
        identity(&self.path).is_ok_and(|file| file == self.file)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        // If this fails, the next listener replaces the file.
        if self.exists() {
            let _ = fs::remove_file(&self.path);
        }
        if let Some(directory) = &self.directory {
            let _ = fs::remove_dir(directory);
        }
    }
}

/// Creates the `usual` directory, or a new one if something else has its name.
fn private_directory(usual: Option<PathBuf>) -> io::Result<PathBuf> {
    let create = |directory: &Path| fs::DirBuilder::new().mode(0o700).create(directory);
    if let Some(usual) = usual.filter(|usual| create(usual).is_ok()) {
        return Ok(usual);
    }
    crate::temporary::create(|parent| {
        let directory = parent.join(crate::temporary::unique_name());
        let directory = crate::temporary::for_socket(&directory, NAME)?;
        fs::create_dir_all(parent)?;
        create(&directory).map(|()| directory)
    })
}

fn identity(path: &Path) -> io::Result<(u64, u64)> {
    fs::symlink_metadata(path).map(|file| (file.dev(), file.ino()))
}

/// Returns whether the path is a socket on which nothing listens.
fn is_abandoned(path: &Path) -> bool {
    let connect = || {
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let socket = net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
        net::connect(&socket, &SocketAddrUnix::new(path)?)
    };
    fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket())
        && connect() == Err(Errno::CONNREFUSED)
}
