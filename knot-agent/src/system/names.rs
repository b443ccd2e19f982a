//! The names of entries in the tree of a system, where [`DELETED`] is taken.

use std::io;

use bytes::Bytes;
use knot_protocol::agent::system::DELETED;

use super::parts;

/// The tree adds this to [`DELETED`], and to each name that would look like the result.
const SUFFIX: &[u8] = b".escaped";
/// Maximum length of a name, in bytes.
const MAX_NAME: usize = 255;

fn needs_suffix(name: &[u8]) -> bool {
    let rest = name.strip_prefix(DELETED.as_bytes());
    rest.is_some_and(|rest| rest.chunks(SUFFIX.len()).all(|chunk| chunk == SUFFIX))
}

pub(super) fn escape(mut name: Vec<u8>) -> Vec<u8> {
    if needs_suffix(&name) {
        name.extend(SUFFIX);
    }
    name
}

pub(super) fn unescape(name: &[u8]) -> &[u8] {
    name.strip_suffix(SUFFIX).filter(|shorter| needs_suffix(shorter)).unwrap_or(name)
}

/// Escapes each name in a path.
pub(super) fn in_tree(path: &Bytes) -> io::Result<Bytes> {
    if !parts(path).any(needs_suffix) {
        return Ok(path.clone());
    }
    let names: Vec<_> = parts(path).map(|name| escape(name.to_vec())).collect();
    match names.iter().all(|name| name.len() <= MAX_NAME) {
        true => Ok(names.join(&b'/').into()),
        false => Err(io::Error::other("knot reserves this name; rename the file")),
    }
}
