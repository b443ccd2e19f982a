//! The Unix user who runs a `knot-server` command, and that user's entries in the activity log.
//!
//! The kernel says who it is. Nothing that the command sends, and no variable such as `SUDO_USER`, counts.

use std::{fs, io, time::Duration};

use knot_api::{ActivityEntry, ActivityObject};
use knot_server_monitoring::activity::notes::object;
use tokio::{net::UnixStream, process::Command, time::timeout};

/// How long the name service may take for the name of an account.
const NAME_TIMEOUT: Duration = Duration::from_secs(2);

/// The accounts of an operator's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnixUser {
    /// The account that the process runs as.
    effective: u32,
    /// The account that has logged in, which `sudo` and `su` do not change. Services and containers have none.
    login: Option<u32>,
}

impl UnixUser {
    /// Returns the user at the other end of the control socket.
    ///
    /// # Errors
    /// The kernel does not name the user.
    pub fn of_peer(stream: &UnixStream) -> io::Result<Self> {
        let peer = stream.peer_cred()?;
        let login = peer.pid().and_then(|pid| login_of(&pid.to_string()));
        Ok(Self { effective: peer.uid(), login })
    }

    pub(crate) fn of_this_process() -> Self {
        Self { effective: rustix::process::geteuid().as_raw(), login: login_of("self") }
    }

    /// Returns the entry for something that this user has done.
    pub async fn entry(self, action: &str, mut objects: Vec<ActivityObject>) -> ActivityEntry {
        let person = self.login.unwrap_or(self.effective);
        if person != self.effective {
            objects.push(account("run-as", self.effective).await);
        }
        ActivityEntry {
            action: action.to_owned(),
            user: Some(account("unix-user", person).await),
            credential: "operator".to_owned(),
            objects,
            ..ActivityEntry::default()
        }
    }
}

/// Returns the objects of a command. One that names none concerns its own server.
pub fn or_server(objects: Vec<ActivityObject>, server: ActivityObject) -> Vec<ActivityObject> {
    if objects.is_empty() { vec![server] } else { objects }
}

fn login_of(process: &str) -> Option<u32> {
    let text = fs::read_to_string(format!("/proc/{process}/loginuid")).ok()?;
    text.trim().parse().ok().filter(|uid| *uid != u32::MAX)
}

/// Returns an account as an object. If it has no name, the log shows its number.
async fn account(kind: &str, uid: u32) -> ActivityObject {
    let uid = uid.to_string();
    // Unlike `/etc/passwd`, this also knows the accounts of a directory service.
    let output = Command::new("getent").args(["passwd", &uid]).kill_on_drop(true).output();
    let output = timeout(NAME_TIMEOUT, output).await.ok().and_then(Result::ok);
    let line = String::from_utf8(output.map(|output| output.stdout).unwrap_or_default());
    object(kind, uid, line.unwrap_or_default().split(':').next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_kernel_names_the_user_of_a_connection() {
        let (stream, _peer) = UnixStream::pair().unwrap();
        assert_eq!(UnixUser::of_peer(&stream).unwrap(), UnixUser::of_this_process());
    }

    #[tokio::test]
    async fn an_entry_names_the_user_behind_sudo() {
        let user = UnixUser { effective: 0, login: Some(3_999_999) };
        let entry =
            user.entry("drain-server", vec![object("server", String::new(), "alpha")]).await;
        let sentence: String = entry.sentence().iter().map(ToString::to_string).collect();
        assert_eq!(sentence, "Unix user 3999999 began to drain server alpha, as root");
    }
}
