//! The Unix users of local spaces. If the server is root, each space has one of its own.
//!
//! The home directory belongs to the user of its space, and so records which one that is. The users
//! need no entry in `/etc/passwd`.
//!
//! An account for each space would change `/etc/passwd`, and the ids of `DynamicUser=` need
//! systemd. The default range is above the ids that systemd gives to containers and SSSD to users.
//! It is below 2³¹, from which on some programs take ids for negative.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fmt, fs, io,
    os::unix::{
        ffi::OsStrExt as _,
        fs::{MetadataExt as _, PermissionsExt as _},
    },
    path::{Path, PathBuf},
    str::FromStr,
};

use parking_lot::Mutex;
use rustix::{
    fs::{
        AtFlags, CWD, Dir, FileType, Mode, OFlags, ResolveFlags, chownat, fchown, openat, openat2,
    },
    io::Errno,
    process::{Gid, Uid},
};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::{
    files::{self, SpaceDirectory},
    volumes, with_path,
};

/// The highest id that a range can contain. Some programs treat larger ones as negative.
const MAX_ID: u32 = i32::MAX.cast_unsigned();

const DIRECTORY_FLAGS: OFlags =
    OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC).union(OFlags::RDONLY);

/// The ids of the Unix users and groups that a server gives to its spaces, as `FIRST-LAST`. Nothing
/// else on the machine may use them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct UserRange {
    first: u32,
    last: u32,
}

impl Default for UserRange {
    /// Returns a range that no common program uses. systemd gives ids up to 1,879,048,191 to
    /// containers, and SSSD ids up to 2,000,200,000 to users of a directory service. systemd uses
    /// some again from 2,147,352,576 on.
    fn default() -> Self {
        Self { first: 2_100_000_000, last: 2_139_999_999 }
    }
}

/// A string is not a range of user ids.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid range of user ids `{0}`: expected FIRST-LAST, with ids from 1,000 to {MAX_ID}, such \
     as `{default}`", default = UserRange::default()
)]
pub struct ParseUserRangeError(String);

impl FromStr for UserRange {
    type Err = ParseUserRangeError;

    fn from_str(text: &str) -> Result<Self, ParseUserRangeError> {
        let range = text.split_once('-').and_then(|(first, last)| {
            let range = Self { first: first.parse().ok()?, last: last.parse().ok()? };
            let is_valid = range.first >= 1_000 && range.first <= range.last;
            (is_valid && range.last <= MAX_ID).then_some(range)
        });
        range.ok_or_else(|| ParseUserRangeError(text.to_owned()))
    }
}

impl TryFrom<String> for UserRange {
    type Error = ParseUserRangeError;

    fn try_from(text: String) -> Result<Self, ParseUserRangeError> {
        text.parse()
    }
}

impl From<UserRange> for String {
    fn from(range: UserRange) -> Self {
        range.to_string()
    }
}

impl fmt::Display for UserRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.first, self.last)
    }
}

impl UserRange {
    fn contains(self, user: u32) -> bool {
        (self.first..=self.last).contains(&user)
    }

    /// Returns a user for a new space, or `None` if all are taken.
    ///
    /// The search begins at a place that follows from the space's id and the data directory. So two
    /// servers on one machine rarely choose the same user, not even for a space that moves from one
    /// to the other.
    fn choose(self, data: &Path, space: Uuid, taken: &BTreeSet<u32>) -> Option<u32> {
        let count = u64::from(self.last - self.first) + 1;
        let hash = Sha256::new().chain_update(space).chain_update(data.as_os_str().as_bytes());
        let hash = hash.finalize().into_iter().take(16);
        let start = hash.fold(0, |number, byte| number << 8 | u128::from(byte)) % u128::from(count);
        // Of this many candidates, one is free, unless the range is shorter.
        let candidates = count.min(taken.len() as u64 + 1);
        (0..candidates)
            .filter_map(|step| {
                let offset = (start + u128::from(step)) % u128::from(count);
                Some(self.first + u32::try_from(offset).ok()?)
            })
            .find(|user| !taken.contains(user))
    }
}

/// The purpose of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Space,
    /// It takes the user of its volumes, because their space may be running.
    Helper,
}

/// Gives users to spaces.
#[derive(Debug, Default)]
pub(super) struct Users {
    range: UserRange,
    /// Held from the choice of a user until the space's home belongs to it.
    lock: Mutex<()>,
}

impl Users {
    pub(super) fn new(range: UserRange) -> Self {
        Self { range, lock: Mutex::default() }
    }

    /// Returns the user of a space, and makes it the owner of the space's directories. A space
    /// keeps its user as long as its home exists.
    pub(super) fn assign(
        &self,
        data: &Path,
        space: Uuid,
        home: &Path,
        others: &[&Path],
        role: Role,
    ) -> io::Result<u32> {
        let _guard = self.lock.lock();
        let owner = fs::metadata(home).map_err(with_path(home))?.uid();
        let borrowed = others.iter().filter(|_| role == Role::Helper);
        let borrowed = borrowed.filter_map(|path| Some(fs::metadata(path).ok()?.uid()));
        let mut owners = [owner].into_iter().chain(borrowed);
        let user = if let Some(owner) = owners.find(|owner| self.range.contains(*owner)) {
            owner
        } else {
            self.range.choose(data, space, &taken(data)?).ok_or_else(|| {
                io::Error::other(format!(
                    "all Unix users from {} are taken: enlarge `local.users`",
                    self.range
                ))
            })?
        };
        for directory in [&home].into_iter().chain(others) {
            give(directory, user).map_err(|error| match error.kind() {
                // A container may have few ids.
                io::ErrorKind::InvalidInput => io::Error::other(format!(
                    "there is no Unix user {user} here: choose other ids with `local.users`"
                )),
                _ => with_path(directory)(error),
            })?;
        }
        Ok(user)
    }
}

/// Returns the users that own the home of a space or a volume, or that the machine knows.
fn taken(data: &Path) -> io::Result<BTreeSet<u32>> {
    let spaces = files::ids_in(&data.join("spaces"))?.into_iter();
    let volumes = files::ids_in(&data.join("volumes"))?.into_iter();
    let directories = spaces
        .map(|id| SpaceDirectory::of(data, id).home())
        .chain(volumes.map(|id| volumes::data(data, id)));
    let owners = directories.filter_map(|path| Some(fs::metadata(path).ok()?.uid()));
    let accounts = fs::read("/etc/passwd").unwrap_or_default();
    let accounts = String::from_utf8_lossy(&accounts);
    let accounts = accounts.lines().filter_map(|line| line.split(':').nth(2)?.parse().ok());
    Ok(owners.chain(accounts).collect())
}

/// Makes a user and its group the owner of a directory and everything in it.
///
/// The directory itself comes last, so that an interrupted call is repeated. Other processes of the
/// space may still use a volume, so this never follows a link.
fn give(directory: &Path, user: u32) -> io::Result<()> {
    if fs::metadata(directory)?.uid() == user {
        return Ok(());
    }
    let (owner, group) = (Some(Uid::from_raw(user)), Some(Gid::from_raw(user)));
    let top = openat(CWD, directory, DIRECTORY_FLAGS, Mode::empty())?;
    let mut directories = vec![PathBuf::from(".")];
    while let Some(path) = directories.pop() {
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        let opened = match openat2(&top, &path, DIRECTORY_FLAGS, Mode::empty(), resolve) {
            // Not a directory: some file systems do not list the types of their files.
            Err(Errno::NOTDIR | Errno::LOOP) => continue,
            opened => opened?,
        };
        for entry in Dir::read_from(&opened)? {
            let entry = entry?;
            let name = entry.file_name();
            if matches!(name.to_bytes(), b"." | b"..") {
                continue;
            }
            chownat(&opened, name, owner, group, AtFlags::SYMLINK_NOFOLLOW)?;
            if matches!(entry.file_type(), FileType::Directory | FileType::Unknown) {
                directories.push(path.join(OsStr::from_bytes(name.to_bytes())));
            }
        }
    }
    Ok(fchown(&top, owner, group)?)
}

/// Lets all users pass through the directories between the data directory and these paths, which
/// protect themselves. They can neither list these directories nor change them.
pub(super) fn open_way(data: &Path, paths: &[&Path]) -> io::Result<()> {
    for path in paths {
        for parent in path.ancestors().skip(1).take_while(|parent| parent.starts_with(data)) {
            fs::set_permissions(parent, fs::Permissions::from_mode(0o711))
                .map_err(with_path(parent))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALL: UserRange = UserRange { first: 5_000, last: 5_002 };

    #[test]
    fn a_range_is_read_as_it_is_written() {
        for range in [UserRange::default(), SMALL] {
            assert_eq!(range.to_string().parse(), Ok(range));
        }
        for wrong in ["", "5000", "5002-5000", "0-10", "5000-4294967295", "a-b"] {
            assert!(wrong.parse::<UserRange>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn each_space_gets_a_free_user_while_there_is_one() {
        let mut taken = BTreeSet::from([0, 5_001]);
        let (data, spaces) = (Path::new("/data"), [7, 7].map(Uuid::from_u128));
        for space in spaces {
            let user = SMALL.choose(data, space, &taken).unwrap();
            assert!(SMALL.contains(user) && taken.insert(user), "{user}");
        }
        assert_eq!(SMALL.choose(data, Uuid::from_u128(8), &taken), None);
        let choose = |data: &str| {
            UserRange::default().choose(Path::new(data), Uuid::from_u128(1 << 100), &taken)
        };
        assert_eq!(choose("/a"), choose("/a"));
        assert_ne!(choose("/a"), choose("/b"), "a space moves between servers of one machine");
    }

    #[test]
    fn a_space_keeps_its_user_and_the_targets_of_its_links_keep_theirs() {
        if !rustix::process::getuid().is_root() {
            eprintln!("SKIPPED: only root can change the owner of a file");
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let (data, space) = (directory.path(), Uuid::from_u128(1));
        let (home, volume) = (data.join("home"), data.join("volume"));
        fs::create_dir_all(home.join("deep/er")).unwrap();
        fs::create_dir(&volume).unwrap();
        fs::write(data.join("outside"), "").unwrap();
        std::os::unix::fs::symlink("../outside", home.join("link")).unwrap();
        std::os::unix::fs::symlink("..", home.join("deep/up")).unwrap();
        let users = Users::default();
        let user = users.assign(data, space, &home, &[&volume], Role::Space).unwrap();
        let owner = |path: &Path| fs::symlink_metadata(path).unwrap().uid();
        for path in [&home, &home.join("deep/er"), &home.join("link"), &volume] {
            assert_eq!(owner(path), user, "{}", path.display());
        }
        assert_eq!((owner(&data.join("outside")), owner(data)), (0, 0));
        assert_eq!(users.assign(data, Uuid::from_u128(2), &home, &[], Role::Space).unwrap(), user);
        for (name, role) in [("helper", Role::Helper), ("next", Role::Space)] {
            fs::create_dir(data.join(name)).unwrap();
            let other =
                users.assign(data, Uuid::from_u128(3), &data.join(name), &[&volume], role).unwrap();
            assert_eq!((other == user, owner(&volume)), (role == Role::Helper, other));
        }
    }

    #[test]
    fn only_the_way_to_a_path_is_opened() {
        let directory = tempfile::tempdir().unwrap();
        fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o700)).unwrap();
        let data = directory.path().join("data");
        let home = data.join("spaces/a/home");
        files::create_private_dir(&home).unwrap();
        open_way(&data, &[&home]).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&data), mode(&data.join("spaces/a")), mode(&home)), (0o711, 0o711, 0o700));
        assert_eq!(mode(directory.path()), 0o700);
    }
}
