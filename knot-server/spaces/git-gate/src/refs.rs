//! Reads the branches in the list of refs of gitprotocol-http(5), which is sorted by name. This is a pure function.

use std::collections::BTreeMap;

use super::commands::{Malformed, is_id, take_packet};

/// The branches of a repository on its host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Branches {
    /// The name of the default branch.
    pub default: Option<String>,
    /// The commit of each branch, by its name without `refs/heads/`.
    pub commits: BTreeMap<String, String>,
}

/// The state between two pieces of a list.
#[derive(Default)]
pub(super) struct Reader {
    pending: Vec<u8>,
    /// Whether the packets before the refs have ended.
    is_in_list: bool,
    pub(super) found: Branches,
}

impl Reader {
    /// Returns whether all branches have arrived.
    pub(super) fn add(&mut self, bytes: &[u8]) -> Result<bool, Malformed> {
        let all = [self.pending.as_slice(), bytes].concat();
        let mut rest = all.as_slice();
        loop {
            if let Some(after) = rest.strip_prefix(b"0000") {
                if std::mem::replace(&mut self.is_in_list, true) {
                    return Ok(true);
                }
                rest = after;
                continue;
            }
            let Some(line) = take_packet(&mut rest)? else { break };
            let line = String::from_utf8_lossy(line);
            let line = line.strip_suffix('\n').unwrap_or(&line);
            let (entry, capabilities) = line.split_once('\0').unwrap_or((line, ""));
            for capability in capabilities.split(' ') {
                if let Some(name) = capability.strip_prefix("symref=HEAD:refs/heads/") {
                    self.found.default = Some(name.to_owned());
                }
            }
            let Some((id, name)) = entry.split_once(' ').filter(|(id, _)| is_id(id)) else {
                continue;
            };
            if let Some(branch) = name.strip_prefix("refs/heads/") {
                self.found.commits.insert(branch.to_owned(), id.to_owned());
            } else if !self.found.commits.is_empty() {
                return Ok(true);
            }
        }
        self.pending = rest.to_vec();
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_branches_are_read_however_the_bytes_are_split() {
        let (one, two) = ("1".repeat(40), "2".repeat(40));
        let packet = |line: String| format!("{:04x}{line}\n", line.len() + 5);
        let list = [
            packet("# service=git-upload-pack".to_owned()),
            "0000".to_owned(),
            packet(format!("{one} HEAD\0thin-pack symref=HEAD:refs/heads/trunk agent=x")),
            packet(format!("{one} refs/changes/1")),
            packet(format!("{two} refs/heads/bot/fix")),
            packet(format!("{one} refs/heads/trunk")),
        ]
        .concat();
        let commits = [("bot/fix".to_owned(), two), ("trunk".to_owned(), one.clone())].into();
        let expected = Branches { default: Some("trunk".to_owned()), commits };
        for end in ["0000".to_owned(), packet(format!("{one} refs/pull/1/head"))] {
            for size in [1, 7, 1_000] {
                let mut reader = Reader::default();
                assert!(list.as_bytes().chunks(size).all(|part| reader.add(part) == Ok(false)));
                assert_eq!(reader.add(end.as_bytes()), Ok(true));
                assert_eq!(reader.found, expected);
            }
        }
    }
}
