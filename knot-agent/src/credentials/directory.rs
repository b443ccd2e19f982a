//! A directory of the agent, for sockets and for the configuration of programs such as git and `ssh`.

use std::{
    env,
    fs::{self, File, Permissions},
    io,
    os::{
        fd::AsRawFd as _,
        unix::fs::{DirBuilderExt as _, PermissionsExt as _, chown, symlink},
    },
    path::{Path, PathBuf},
};

use rustix::process::getuid;
use tokio::net::UnixListener;

use crate::{processes::own_directory, program::is_executable, temporary};

/// A directory of the agent, which is removed on drop.
#[derive(Debug)]
pub(crate) struct Directory {
    path: PathBuf,
    handle: File,
}

impl Directory {
    /// Creates a directory that other users cannot enter yet.
    pub(crate) fn create() -> io::Result<Self> {
        Self::named(&temporary::unique_name())
    }

    /// Like [`Directory::create`], with this name. It never uses a directory that exists.
    pub(crate) fn named(name: &str) -> io::Result<Self> {
        temporary::create(|parent| {
            let path = std::path::absolute(parent.join(name))?;
            fs::DirBuilder::new().mode(0o700).create(&path)?;
            Ok(Self { handle: File::open(&path)?, path })
        })
    }

    /// Creates a socket that only `owner` can connect to, and returns its path too.
    pub(crate) fn listen(
        &self,
        name: &str,
        owner: Option<(u32, u32)>,
    ) -> io::Result<(UnixListener, PathBuf)> {
        let mut path = self.path.join(name);
        if temporary::check_socket(&path).is_err() {
            path = own_directory().join(format!("fd/{}/{name}", self.handle.as_raw_fd()));
        }
        let listener = UnixListener::bind(&path)?;
        fs::set_permissions(&path, Permissions::from_mode(0o600))?;
        if let Some((user, group)) = owner.filter(|(user, _)| *user != getuid().as_raw()) {
            chown(&path, Some(user), Some(group))?;
        }
        Ok((listener, path))
    }

    /// Writes a file that all users can read, and returns its path.
    pub(crate) fn write(&self, name: &str, content: &str) -> io::Result<PathBuf> {
        let path = self.path.join(name);
        fs::write(&path, content)?;
        fs::set_permissions(&path, Permissions::from_mode(0o644))?;
        Ok(path)
    }

    /// Like [`Directory::write`], for a file that all users can run.
    pub(crate) fn write_program(&self, name: &str, content: &str) -> io::Result<()> {
        fs::set_permissions(self.write(name, content)?, Permissions::from_mode(0o755))
    }

    /// Creates a link to the agent's program, and returns its path. Links also work on a file system with `noexec`.
    pub(crate) fn link_agent(&self, name: &str) -> io::Result<PathBuf> {
        let path = self.path.join(name);
        let file = env::current_exe().ok().filter(|file| is_executable(file));
        symlink(file.unwrap_or_else(|| own_directory().join("exe")), &path)?;
        Ok(path)
    }

    /// Creates a directory that all users can list, and returns its path.
    pub(crate) fn add(&self, name: &str) -> io::Result<PathBuf> {
        let path = self.path.join(name);
        fs::create_dir(&path)?;
        fs::set_permissions(&path, Permissions::from_mode(0o755))?;
        Ok(path)
    }

    /// Lets all users reach the files: git fails for a user who cannot read its configuration.
    pub(crate) fn open(&self) -> io::Result<()> {
        fs::set_permissions(&self.path, Permissions::from_mode(0o711))
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.path);
    }
}

/// Quotes a path as one word of a shell.
pub(super) fn for_shell(path: &Path) -> String {
    format!("'{}'", path.to_string_lossy().replace('\'', "'\\''"))
}
