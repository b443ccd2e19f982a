//! The server as a service of systemd: its notifications, and the unit that a package has installed.

use std::{
    ffi::OsStr,
    fs, io,
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{SocketAddr, UnixDatagram},
    },
    path::{Path, PathBuf},
    time::Duration,
};

use crate::config::DEFAULT_DATA_DIR;

/// The directories of units, from the highest priority to the lowest.
const UNIT_DIRECTORIES: [&str; 4] = [
    "/etc/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];
/// How long a notification may wait for systemd to read earlier ones.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// What a server tells systemd.
#[derive(Clone, Copy, Debug)]
pub enum Notice {
    /// It accepts operator commands, but waits for the data of a peer. That may need an operator, so
    /// `systemctl start` must return.
    Waiting,
    /// It serves users.
    Serving,
    /// It ends.
    Stopping,
}

impl Notice {
    /// Sends the notice, if a supervisor has asked for that.
    pub fn send(self) {
        let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else { return };
        let text = match self {
            Self::Waiting => "READY=1\nSTATUS=Waiting for another server: see `knot-server doctor`",
            Self::Serving => "READY=1\nSTATUS=Serving",
            Self::Stopping => "STOPPING=1\nSTATUS=Stopping",
        };
        if let Err(error) = send(&socket, text) {
            tracing::warn!(%error, ?socket, "cannot notify systemd");
        }
    }
}

fn send(socket: &OsStr, text: &str) -> io::Result<()> {
    let address = match socket.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let sender = UnixDatagram::unbound()?;
    sender.set_write_timeout(Some(SEND_TIMEOUT))?;
    sender.send_to_addr(text.as_bytes(), &address).map(drop)
}

/// The unit `knot.service`, which runs the server of the default data directory.
#[derive(Clone, Debug)]
pub struct Unit {
    user: Option<String>,
}

impl Unit {
    /// The command that starts the unit, now and at each boot.
    pub const START: &str = "sudo systemctl enable --now knot";

    /// Returns the unit, if it is installed and runs the server of this data directory.
    pub fn of(data: &Path) -> Option<Self> {
        (data == Path::new(DEFAULT_DATA_DIR)).then(|| Self::find(&UNIT_DIRECTORIES)).flatten()
    }

    fn find(directories: &[impl AsRef<Path>]) -> Option<Self> {
        let all = |name| directories.iter().map(move |directory| directory.as_ref().join(name));
        let mut text = all("knot.service").find_map(|path| fs::read_to_string(path).ok())?;
        let entries = all("knot.service.d").filter_map(|path| fs::read_dir(path).ok()).flatten();
        let mut drop_ins: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
        drop_ins.retain(|path| path.extension().is_some_and(|extension| extension == "conf"));
        drop_ins.sort_by(|a, b| a.file_name().cmp(&b.file_name()));
        drop_ins.dedup_by(|a, b| a.file_name() == b.file_name());
        for path in drop_ins {
            text = text + "\n" + &fs::read_to_string(path).unwrap_or_default();
        }
        let mut settings = text.lines().filter_map(|line| line.split_once('='));
        let user = settings.rfind(|(key, _)| key.trim() == "User").map(|(_, user)| user.trim());
        Some(Self {
            user: user.filter(|user| !matches!(*user, "" | "root" | "0")).map(str::to_owned),
        })
    }

    /// Returns the name or id of the unit's user; `None` for root.
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }
}

/// Returns the command that starts the server of a data directory.
pub fn start_command(data: &Path) -> String {
    match Unit::of(data) {
        Some(_) => Unit::START.to_owned(),
        None if data == Path::new(DEFAULT_DATA_DIR) => "sudo knot-server run".to_owned(),
        None => {
            let data = data.to_string_lossy();
            format!("knot-server run --data {}", shlex::try_quote(&data).unwrap_or_default())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drop_in_overrides_the_user_of_the_unit() {
        let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [own, packaged] = [0, 1].map(|n| directories[n].path());
        let user = || Unit::find(&directories).map(|unit| unit.user);
        assert_eq!(user(), None);
        fs::write(packaged.join("knot.service"), "[Service]\n#User=a\nUser=root\n").unwrap();
        assert_eq!(user(), Some(None));
        fs::create_dir(own.join("knot.service.d")).unwrap();
        fs::write(own.join("knot.service.d/override.conf"), "[Service]\nUser = knot").unwrap();
        assert_eq!(user(), Some(Some("knot".to_owned())));
    }
}
