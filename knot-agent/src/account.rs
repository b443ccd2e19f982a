//! Finds the account that the agent runs as, from `/etc/passwd` and without the C library.
//!
//! The lookups of the C library load modules from the image, which a statically linked program must
//! not do.

use std::fs;

use rustix::process::getuid;

/// Maximum size of `/etc/passwd`, in bytes. A larger file is ignored.
const MAX_PASSWD_LEN: u64 = 1 << 20;

/// The comment of the entry that Podman adds for a user whom the image does not list. Nobody chose the
/// `/bin/sh` in it.
const PODMAN_COMMENT: &str = "container user";

/// The account of the agent and of all processes that it starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    /// The user name, or the user id if the account has no name.
    pub name: String,
    /// The home directory, or `/` if it is unknown.
    pub home: String,
    /// The account's shell. The file may not exist.
    pub shell: Option<String>,
}

impl Account {
    /// Returns the account of this process, or a default one if the image does not list it.
    pub fn current() -> Self {
        Self::find(&read_passwd(), getuid().as_raw())
    }

    /// Returns whether the image lists the account with this id.
    pub(crate) fn is_listed(id: u32) -> bool {
        read_passwd().lines().any(|line| Self::parse(line, id).is_some())
    }

    /// Returns the account with this id in the text of `/etc/passwd`, or a default one.
    pub(crate) fn find(passwd: &str, id: u32) -> Self {
        passwd.lines().find_map(|line| Self::parse(line, id)).unwrap_or_else(|| {
            let name = if id == 0 { "root".to_owned() } else { id.to_string() };
            Self { name, home: "/".to_owned(), shell: None }
        })
    }

    fn parse(line: &str, id: u32) -> Option<Self> {
        let mut fields = line.split(':');
        let name = fields.next().filter(|name| !name.is_empty())?;
        if fields.nth(1)?.parse() != Ok(id) {
            return None;
        }
        let is_made_up = fields.nth(1) == Some(PODMAN_COMMENT);
        let home = fields.next().filter(|home| home.starts_with('/')).unwrap_or("/");
        let shell = fields.next().filter(|shell| shell.starts_with('/') && !is_made_up);
        Some(Self { name: name.to_owned(), home: home.to_owned(), shell: shell.map(str::to_owned) })
    }
}

/// Returns the text of `/etc/passwd`, or an empty one if the file is unusable.
pub(crate) fn read_passwd() -> String {
    read_table("/etc/passwd")
}

/// Returns the text of a file like `/etc/passwd`, or an empty one if the file is unusable.
pub(crate) fn read_table(path: &str) -> String {
    let short = fs::metadata(path).is_ok_and(|file| file.len() <= MAX_PASSWD_LEN);
    let bytes = if short { fs::read(path).unwrap_or_default() } else { Vec::new() };
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str = "root:x:0:0:root:/root:/bin/bash\nbroken\n\
        daemon:x:1:1::/nowhere:/usr/sbin/nologin\nada:x:1000:1000:Ada,,,:/home/ada:/bin/sh\n";

    #[test]
    fn an_account_is_found_by_its_user_id() {
        let ada = Account::find(PASSWD, 1000);
        assert_eq!((ada.name.as_str(), ada.home.as_str()), ("ada", "/home/ada"));
        assert_eq!(ada.shell.as_deref(), Some("/bin/sh"));
    }

    #[test]
    fn an_unlisted_user_gets_a_default_account() {
        let root = Account::find("", 0);
        assert_eq!((root.name.as_str(), root.home.as_str()), ("root", "/"));
        assert_eq!(Account::find(PASSWD, 7).name, "7");
        assert_eq!(Account::find("7:*:7:0:container user:/:/bin/sh", 7), Account::find("", 7));
    }
}
