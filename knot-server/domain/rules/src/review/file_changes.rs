//! Finds the changed files in the bytes of an SFTP session. This is a pure state machine.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use knot_protocol::sftp::{Code, MAX_PACKET, MAX_PATH, OpenFlags, Request, Response};

/// Maximum number of requests without a response, and of partial files.
const MAX_TRACKED: usize = 1_024;
/// The end of the names under which knot's clients write a file, before they rename it.
const PART_SUFFIX: &str = ".knot-part";
const WRITTEN: &str = "written";
const RENAMED: &str = "renamed";
const REMOVED: &str = "removed";
const CHANGED: &str = "attributes changed";

/// A change of one file.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) verb: &'static str,
    pub(super) path: String,
    /// The earlier name, or the target of a link; otherwise empty.
    pub(super) source: String,
    /// Whether the space has reported success.
    pub(super) is_confirmed: bool,
}

#[derive(Default)]
pub(super) struct FileChanges {
    requests: Packets,
    responses: Packets,
    waiting: BTreeMap<u32, Option<Change>>,
    /// Whether responses can no longer be matched with requests. Then each request counts.
    is_ambiguous: bool,
    parts: BTreeSet<String>,
}

impl FileChanges {
    /// Reads bytes from the client.
    pub(super) fn sent(&mut self, bytes: &[u8]) -> Vec<Change> {
        let mut changes = Vec::new();
        for packet in self.requests.add(bytes) {
            let Ok((id, request)) = Request::decode(packet) else {
                self.is_ambiguous = true;
                continue;
            };
            self.is_ambiguous |=
                self.waiting.len() >= MAX_TRACKED || self.waiting.contains_key(&id);
            let change = request.and_then(change_of);
            if self.is_ambiguous {
                changes.extend(change);
            } else {
                self.waiting.insert(id, change);
            }
        }
        changes
    }

    /// Reads bytes from the space.
    pub(super) fn received(&mut self, bytes: &[u8]) -> Vec<Change> {
        if self.is_ambiguous {
            return self.finish();
        }
        let mut changes = Vec::new();
        for packet in self.responses.add(bytes) {
            let Ok((id, response)) = Response::decode(packet) else { continue };
            let Some(Some(change)) = self.waiting.remove(&id) else { continue };
            if matches!(response, Some(Response::Status { status }) if status.code != Code::OK) {
                // A space that lies about a failure must not erase the request.
                changes.extend((!change.path.ends_with(PART_SUFFIX)).then_some(change));
            } else {
                changes.extend(self.confirm(change));
            }
        }
        changes
    }

    /// Returns the requests without a response, and the partial files that were left behind.
    pub(super) fn finish(&mut self) -> Vec<Change> {
        let parts = std::mem::take(&mut self.parts).into_iter().map(written);
        parts.chain(std::mem::take(&mut self.waiting).into_values().flatten()).collect()
    }

    fn confirm(&mut self, change: Change) -> Option<Change> {
        match change.verb {
            WRITTEN if change.path.ends_with(PART_SUFFIX) && self.parts.len() < MAX_TRACKED => {
                self.parts.insert(change.path);
                None
            }
            RENAMED if self.parts.remove(&change.source) => Some(written(change.path)),
            REMOVED if self.parts.remove(&change.path) => None,
            CHANGED if self.parts.contains(&change.path) => None,
            _ => Some(Change { is_confirmed: true, ..change }),
        }
    }
}

fn written(path: String) -> Change {
    Change { verb: WRITTEN, path, source: String::new(), is_confirmed: true }
}

fn change_of(request: Request) -> Option<Change> {
    let (verb, path, source) = match request {
        Request::Open { path, flags, .. } if flags != OpenFlags::READ => {
            (WRITTEN, path, Bytes::new())
        }
        Request::Setstat { path, .. } | Request::Lsetstat { path, .. } => {
            (CHANGED, path, Bytes::new())
        }
        Request::Remove { path } | Request::Rmdir { path } => (REMOVED, path, Bytes::new()),
        Request::Rename { from, to } | Request::PosixRename { from, to } => (RENAMED, to, from),
        Request::Symlink { target: from, path: to } | Request::Hardlink { from, to } => {
            ("linked", to, from)
        }
        _ => return None,
    };
    let text =
        |name: &[u8]| String::from_utf8_lossy(name.get(..MAX_PATH).unwrap_or(name)).into_owned();
    Some(Change { verb, path: text(&path), source: text(&source), is_confirmed: false })
}

/// The incomplete packet of one direction.
#[derive(Default)]
struct Packets(BytesMut);

impl Packets {
    /// Returns the packets that these bytes complete. A packet that is too long ends the session, as in the agent.
    fn add(&mut self, bytes: &[u8]) -> Vec<Bytes> {
        if self.length().is_none_or(|length| length <= MAX_PACKET) {
            self.0.extend_from_slice(bytes);
        }
        let mut packets = Vec::new();
        while let Some(length) = self.length().filter(|length| *length <= self.0.len() - 4) {
            packets.push(self.0.split_to(4 + length).freeze().slice(4..));
        }
        packets
    }

    fn length(&self) -> Option<usize> {
        self.0.first_chunk().map(|length| u32::from_be_bytes(*length) as usize)
    }
}

#[cfg(test)]
mod tests {
    use knot_protocol::sftp::{Attributes, Status};

    use super::*;

    fn open(path: &'static str, flags: OpenFlags) -> Request {
        Request::Open { path: path.into(), flags, attributes: Attributes::default() }
    }

    #[test]
    fn a_file_has_its_final_name_however_the_bytes_are_split() {
        let (mut files, mut changes) = (FileChanges::default(), Vec::new());
        for (request, code) in [
            (open("read", OpenFlags::READ), Code::OK),
            (open(".a.knot-part", OpenFlags::WRITE), Code::OK),
            (Request::PosixRename { from: ".a.knot-part".into(), to: "a".into() }, Code::OK),
            (Request::Remove { path: "b".into() }, Code::FAILURE),
        ] {
            let response = Response::Status { status: Status { code, message: Bytes::new() } };
            changes.extend(request.encode(1).chunks(3).flat_map(|bytes| files.sent(bytes)));
            changes.extend(response.encode(1).chunks(1).flat_map(|bytes| files.received(bytes)));
        }
        changes.extend(files.finish());
        let found = changes.iter().map(|one| (one.verb, one.path.as_str(), one.is_confirmed));
        assert_eq!(Vec::from_iter(found), [(WRITTEN, "a", true), (REMOVED, "b", false)]);
    }

    #[test]
    fn a_repeated_id_hides_no_file() {
        let mut files = FileChanges::default();
        let both = ["a", "b"].map(|path| open(path, OpenFlags::WRITE).encode(1)).concat();
        assert_eq!(files.sent(&both).len() + files.finish().len(), 2);
    }
}
