//! Resolves the `USER` of an image as container runtimes do.

use super::engine::Access;

/// The user that a container runs as.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct User {
    pub(super) uid: u32,
    pub(super) gid: u32,
    /// The home directory in `/etc/passwd`; empty if the user has no entry.
    pub(super) home: String,
}

/// The `USER` of an image: a name or a number, and optionally a colon and a group.
#[derive(Clone, Copy)]
pub(super) struct UserSpec<'a> {
    user: &'a str,
    group: &'a str,
}

impl<'a> UserSpec<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        let (user, group) = text.split_once(':').unwrap_or((text, ""));
        Self { user, group }
    }

    /// Returns whether this is root, whatever the image's files say.
    pub(super) fn is_root(self) -> bool {
        matches!(self.user, "" | "0" | "root")
    }

    /// Returns whether [`Self::resolve`] needs `/etc/group`.
    pub(super) fn names_group(self) -> bool {
        !self.group.is_empty() && self.group.parse::<u32>().is_err()
    }

    /// Looks the user up in the texts of `/etc/passwd` and `/etc/group`. Returns `None` for an unknown
    /// name, with which the engine starts no container.
    pub(super) fn resolve(self, passwd: &str, groups: &str) -> Option<User> {
        let number = self.user.parse::<u32>().ok();
        let entry = |line: &str| {
            let fields: Vec<_> = line.trim().split(':').collect();
            let [name, _, uid, gid, rest @ ..] = fields.as_slice() else { return None };
            let home = rest.get(1).copied().unwrap_or_default().to_owned();
            let user = User { uid: uid.parse().ok()?, gid: gid.parse().ok()?, home };
            number.map_or(*name == self.user, |uid| uid == user.uid).then_some(user)
        };
        let unlisted = || Some(User { uid: number?, gid: 0, home: String::new() });
        let mut user = passwd.lines().find_map(entry).or_else(unlisted)?;
        let group = |line: &str| {
            let mut fields = line.trim().split(':');
            fields.next().filter(|name| *name == self.group)?;
            fields.nth(1)?.parse().ok()
        };
        if !self.group.is_empty() {
            user.gid = self.group.parse().ok().or_else(|| groups.lines().find_map(group))?;
        }
        Some(user)
    }
}

impl User {
    /// Returns whether the user can create files in a directory, not counting further groups.
    pub(super) fn can_write(&self, Access { uid, gid, mode }: Access) -> bool {
        let class = match (uid == self.uid, gid == self.gid) {
            (true, _) => mode >> 6,
            (false, true) => mode >> 3,
            (false, false) => mode,
        };
        class & 0o3 == 0o3
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_notation_of_a_user_is_resolved() {
        let passwd = "root:x:0:0::/root:/bin/sh\n# note\n\nada:x:1500:1600:Ada:/home/ada:/bin/sh\n\
                      ada:x:9:9::/second:\nshort:x:7:8";
        let resolve = |text| {
            let user = UserSpec::new(text).resolve(passwd, "root:x:0:\nstaff:x:50:ada\n")?;
            Some(format!("{}:{} {}", user.uid, user.gid, user.home))
        };
        for (text, expected) in [
            ("ada", "1500:1600 /home/ada"),
            ("ada:", "1500:1600 /home/ada"),
            ("ada:staff", "1500:50 /home/ada"),
            ("ada:77", "1500:77 /home/ada"),
            ("1500", "1500:1600 /home/ada"),
            ("1500:staff", "1500:50 /home/ada"),
            ("4321", "4321:0 "),
            ("4321:4322", "4321:4322 "),
            ("short", "7:8 "),
        ] {
            assert_eq!(resolve(text).as_deref(), Some(expected), "{text}");
        }
        assert_eq!((resolve("bob"), resolve("ada:guests")), (None, None));
    }
}
