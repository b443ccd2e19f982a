//! Runs commands as another user than the agent's, which must then be root.
//!
//! The agent passes the ids in [`IDS_VARIABLE`] to the copy of itself that becomes a command.

pub(crate) mod named;

use std::{env, io, os::unix::fs::fchown, thread};

use rustix::{
    process::{Gid, Uid},
    stdio::stdin,
    termios::isatty,
    thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid},
};
use tokio::task::spawn_blocking;

use crate::account::{Account, read_passwd, read_table};

/// Variable with the ids of a user, of its group and of all its groups, with commas between them.
pub(crate) const IDS_VARIABLE: &str = "KNOT_AGENT_IDS";

/// A user of the image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

impl User {
    /// Finds a user as engines do: by name or number, and optionally a colon and a group. The empty
    /// string is root.
    pub(crate) fn find(spec: &str) -> Option<Self> {
        Self::find_in(spec, &read_passwd(), &read_table("/etc/group"))
    }

    fn find_in(spec: &str, passwd: &str, groups: &str) -> Option<Self> {
        let (user, group) = spec.split_once(':').unwrap_or((spec, ""));
        let number = if matches!(user, "" | "root") { Some(0) } else { user.parse().ok() };
        let listed = rows(passwd).find_map(|row| {
            let [name, _, uid, gid, ..] = row.as_slice() else { return None };
            let found = Self { uid: uid.parse().ok()?, gid: gid.parse().ok()? };
            number.map_or(*name == user, |uid| uid == found.uid).then_some(found)
        });
        let mut found = listed.or(number.map(|uid| Self { uid, gid: 0 }))?;
        if !group.is_empty() {
            let named =
                || rows(groups).find(|row| row.first() == Some(&group))?.get(2)?.parse().ok();
            found.gid = group.parse().ok().or_else(named)?;
        }
        Some(found)
    }

    /// Returns the account as it is now: a command may have changed the user's shell.
    pub(crate) fn account(&self) -> Account {
        Account::find(&read_passwd(), self.uid)
    }

    /// Returns the value of [`IDS_VARIABLE`], with the groups that the user is in now.
    pub(crate) fn ids(&self) -> String {
        let further = memberships(&read_table("/etc/group"), &self.account().name);
        let ids = [self.uid, self.gid, self.gid].into_iter().chain(further);
        ids.map(|id| id.to_string()).collect::<Vec<_>>().join(",")
    }
}

/// Becomes the user in [`IDS_VARIABLE`], if that is set, and gives it the terminal at stdin. The process
/// must have only one thread.
pub(crate) fn assume() -> io::Result<()> {
    env::var(IDS_VARIABLE).map_or(Ok(()), |ids| become_ids(&ids))
}

/// Like [`assume`], with a value of [`User::ids`].
pub(crate) fn become_ids(ids: &str) -> io::Result<()> {
    let ids: Vec<u32> = ids.split(',').map_while(|id| id.parse().ok()).collect();
    let (&[uid, gid, ref groups @ ..], false) = (ids.as_slice(), ids.contains(&u32::MAX)) else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    if isatty(stdin()) {
        fchown(stdin(), Some(uid), None)?;
    }
    set_thread_groups(&groups.iter().copied().map(Gid::from_raw).collect::<Vec<_>>())?;
    let (uid, gid) = (Uid::from_raw(uid), Gid::from_raw(gid));
    set_thread_res_gid(gid, gid, gid)?;
    Ok(set_thread_res_uid(uid, uid, uid)?)
}

/// Does blocking work with the rights of a user and a group, or else with those of the agent.
pub(crate) async fn run_as<T: Send + 'static>(
    owner: Option<(u32, u32)>,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let as_user = move || {
        if let Some((uid, gid)) = owner {
            set_thread_res_gid(None, Gid::from_raw(gid), None)?;
            set_thread_res_uid(None, Uid::from_raw(uid), None)?;
        }
        work()
    };
    // The thread ends with its other rights.
    let run = || {
        thread::Builder::new().spawn(as_user)?.join().unwrap_or(Err(io::ErrorKind::Other.into()))
    };
    spawn_blocking(run).await?
}

fn rows(table: &str) -> impl Iterator<Item = Vec<&str>> {
    table.lines().map(|line| line.trim().split(':').collect())
}

/// Returns the ids of the groups that list a user as a member.
fn memberships(groups: &str, user: &str) -> Vec<u32> {
    let id = |row: Vec<&str>| match row.as_slice() {
        [_, _, id, members] if members.split(',').any(|name| name == user) => id.parse().ok(),
        _ => None,
    };
    rows(groups).filter_map(id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str = "root:x:0:0::/root:/bin/sh\nada:x:1000:1001::/home/ada:/bin/sh\n";
    const GROUPS: &str = "ada:x:1001:\ndocker:x:999:bo,ada\nstaff:x:50:adam\n";

    #[test]
    fn users_are_found_as_engines_find_them() {
        let find = |spec| User::find_in(spec, PASSWD, GROUPS).map(|user| (user.uid, user.gid));
        assert_eq!(find(""), Some((0, 0)));
        assert_eq!(find("ada"), Some((1000, 1001)));
        assert_eq!(find("1000"), Some((1000, 1001)));
        assert_eq!(find("ada:docker"), Some((1000, 999)));
        assert_eq!(find("4711:7"), Some((4711, 7)));
        assert_eq!(find("bo"), None);
        assert_eq!(find("ada:wheel"), None);
        assert_eq!(memberships(GROUPS, "ada"), [999]);
    }
}
