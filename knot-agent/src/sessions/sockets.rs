//! Unix sockets that the agent listens on.
//!
//! A socket file from an earlier start or a dead connection must not block the next connection. So
//! a socket on which nothing listens is replaced, and the listeners of one user share a socket: the
//! newest one gets the connections.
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
use tokio::{
    net::{UnixListener, UnixStream},
    sync::watch,
};
use uuid::Uuid;

/// The sockets of the agent, by path.
#[derive(Debug, Default)]
pub(super) struct Sockets(Mutex<HashMap<PathBuf, Weak<Socket>>>);

/// A socket. Dropping it deletes its file, and the directory that was created for it.
#[derive(Debug)]
struct Socket {
    listener: UnixListener,
    path: PathBuf,
    /// Device and inode of the file. Another file may have replaced it since.
    file: (u64, u64),
    directory: Option<PathBuf>,
    user: Option<Uuid>,
    /// The ids of its listeners, oldest first.
    listeners: watch::Sender<Vec<Uuid>>,
}

/// One listener's share in a socket.
pub(super) struct Claim {
    socket: Arc<Socket>,
    listener: Uuid,
}

impl Sockets {
    /// Listens on `path`, or in a new directory if it is empty. Only the space's user can connect.
    pub(super) fn claim(
        &self,
        path: &str,
        listener: Uuid,
        user: Option<Uuid>,
    ) -> io::Result<Claim> {
        let mut all = self.0.lock();
        all.retain(|_, socket| socket.strong_count() > 0);
        let existing = all.get(Path::new(path)).and_then(Weak::upgrade).filter(|own| own.exists());
        let socket = match existing {
            Some(socket) if user.is_some() && socket.user == user => socket,
            Some(_) => return Err(io::ErrorKind::AddrInUse.into()),
            None => Arc::new(Socket::bind(path, user)?),
        };
        all.insert(socket.path.clone(), Arc::downgrade(&socket));
        socket.listeners.send_modify(|listeners| listeners.push(listener));
        Ok(Claim { socket, listener })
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
        let mut listeners = self.socket.listeners.subscribe();
        loop {
            let is_newest = listeners.borrow_and_update().last() == Some(&self.listener);
            tokio::select! {
                biased;
                _ = listeners.changed() => {}
                accepted = self.socket.listener.accept(), if is_newest => return Ok(accepted?.0),
            }
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.socket.listeners.send_modify(|all| all.retain(|other| *other != self.listener));
    }
}

impl Socket {
    fn bind(path: &str, user: Option<Uuid>) -> io::Result<Self> {
        let directory = path.is_empty().then(private_directory).transpose()?;
        let path = directory.as_ref().map_or_else(|| path.into(), |own| own.join("socket"));
        if is_abandoned(&path) {
            fs::remove_file(&path)?;
        }
        let listener = UnixListener::bind(&path)?;
        let (file, listeners) = (identity(&path)?, watch::Sender::default());
        let socket = Self { listener, path, file, directory, user, listeners };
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

fn private_directory() -> io::Result<PathBuf> {
    let base = std::env::temp_dir();
    fs::create_dir_all(&base)?;
    let directory = base.join(format!("knot-{}", Uuid::new_v4().simple()));
    fs::DirBuilder::new().mode(0o700).create(&directory)?;
    Ok(directory)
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
