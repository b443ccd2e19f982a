//! Resolves links, `..` and `~` in paths, for clients that ask for an absolute path.

use std::{
    ffi::OsStr,
    fs,
    os::unix::ffi::{OsStrExt as _, OsStringExt as _},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use knot_protocol::sftp::{Code, MAX_PATH};
use rustix::io::Errno;

use super::{accounts::Accounts, status::Failed};

/// Maximum number of links to follow in one path, as in Linux.
const MAX_LINKS: usize = 40;

/// Returns the absolute path without links. Its last part need not exist, even behind a link.
pub(super) fn resolve(home: &Path, path: &[u8]) -> Result<Bytes, Failed> {
    if path.len() > MAX_PATH {
        return Err(Errno::NAMETOOLONG.into());
    }
    let read_link = |path: &Path| {
        fs::read_link(path).map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))
    };
    let resolved = resolve_with(&home.join(OsStr::from_bytes(path)), read_link)?;
    Ok(resolved.into_os_string().into_vec().into())
}

/// Like [`resolve`], for an absolute path in the file system that `read_link` describes.
pub(super) fn resolve_with(
    path: &Path,
    read_link: impl Fn(&Path) -> Result<PathBuf, Errno>,
) -> Result<PathBuf, Errno> {
    let (mut resolved, mut links) = (PathBuf::from("/"), 0);
    let mut remaining = reversed_names(path);
    while let Some(name) = remaining.pop() {
        match &*name {
            b"" | b"." => continue,
            b".." => {
                resolved.pop();
                continue;
            }
            name => resolved.push(OsStr::from_bytes(name)),
        }
        let target = match read_link(&resolved) {
            Ok(target) => target,
            // The entry exists, and is not a link.
            Err(Errno::INVAL) => continue,
            Err(Errno::NOENT) if remaining.is_empty() => break,
            Err(error) => return Err(error),
        };
        links += 1;
        if links > MAX_LINKS {
            return Err(Errno::LOOP);
        }
        resolved.pop();
        if target.is_absolute() {
            resolved = PathBuf::from("/");
        }
        remaining.extend(reversed_names(&target));
    }
    Ok(resolved)
}

/// Like [`resolve`], but first replaces `~` or `~user` at the start by a home directory.
pub(super) fn expand(home: &Path, path: &[u8]) -> Result<Bytes, Failed> {
    let Some(path) = path.strip_prefix(b"~") else { return resolve(home, path) };
    let (user, rest) = path.split_at(path.iter().take_while(|byte| **byte != b'/').count());
    let start = match user {
        b"" => Some(Bytes::from(".")),
        user => Accounts::users().home(user),
    };
    let start = start.ok_or_else(|| Failed::new(Code::NO_SUCH_FILE, "no such user"))?;
    // A user's home directory must exist.
    let rest: &[u8] = if rest.is_empty() { b"/" } else { rest };
    resolve(home, &[&start, rest].concat())
}

/// Splits a path at each slash. Unlike [`Path::components`], it keeps the empty name after a final one.
fn reversed_names(path: &Path) -> Vec<Vec<u8>> {
    path.as_os_str().as_bytes().rsplit(|byte| *byte == b'/').map(<[u8]>::to_vec).collect()
}
