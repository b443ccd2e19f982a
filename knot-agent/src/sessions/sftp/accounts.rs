//! Names and home directories of all users and groups, without the C library's lookups.

use std::{collections::HashMap, fs::File, io::Read as _};

use bytes::Bytes;
use rustix::fs::{Mode, OFlags};

/// Maximum number of bytes to read from a file of accounts.
const MAX_FILE_LEN: u64 = 1 << 20;
/// Maximum length of a name, in bytes, as in Linux.
const MAX_NAME_LEN: usize = 256;

/// The users or the groups of the space.
pub(super) struct Accounts {
    text: Bytes,
    names: HashMap<u32, Bytes>,
}

impl Accounts {
    pub(super) fn users() -> Self {
        Self::read("/etc/passwd")
    }

    pub(super) fn groups() -> Self {
        Self::read("/etc/group")
    }

    /// Reads a file whose lines begin with `name:password:id`. An image need not have it.
    fn read(path: &str) -> Self {
        let mut text = Vec::new();
        if let Ok(file) = rustix::fs::open(path, OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())
        {
            File::from(file).take(MAX_FILE_LEN).read_to_end(&mut text).ok();
        }
        let (text, mut names) = (Bytes::from(text), HashMap::new());
        for fields in lines(&text) {
            if let [name, _, id, ..] = *fields
                && name.len() <= MAX_NAME_LEN
                && let Some(id) = str::from_utf8(id).ok().and_then(|id| id.parse().ok())
            {
                names.entry(id).or_insert_with(|| text.slice_ref(name));
            }
        }
        Self { text, names }
    }

    pub(super) fn name(&self, id: u32) -> Option<&Bytes> {
        self.names.get(&id)
    }

    /// Returns the home directory of a user.
    pub(super) fn home(&self, user: &[u8]) -> Option<Bytes> {
        lines(&self.text).find_map(|fields| match *fields {
            [name, _, _, _, _, home, ..] if name == user => Some(self.text.slice_ref(home)),
            _ => None,
        })
    }
}

fn lines(text: &[u8]) -> impl Iterator<Item = Vec<&[u8]>> {
    text.split(|byte| *byte == b'\n').map(|line| line.split(|byte| *byte == b':').take(6).collect())
}
