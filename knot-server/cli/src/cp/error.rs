//! Errors of a copy, and names as messages show them.

use std::fmt::Display;
use std::io;
use std::path::Path;

use knot_protocol::sftp::MAX_PATH;

use crate::{failure::Failure, text::is_hidden};

/// A failure, by what it means for the rest of the copy.
#[derive(Debug)]
pub(super) enum Error {
    /// One entry cannot be copied. The others can.
    Entry(Failure),
    /// The connection is lost. A partial file stays, so that the copy can resume.
    Lost(Failure),
    /// The space has sent something invalid, or too much.
    Aborted(Failure),
}

impl Error {
    /// Creates the error for an entry that cannot be copied.
    pub(super) fn entry(path: impl Display, reason: impl Display) -> Self {
        Self::Entry(Failure::operation(format!("cannot copy {path}: {reason}")))
    }

    /// Creates the error for a source that is not what it was at the start.
    pub(super) fn changed(path: impl Display) -> Self {
        let message = format!("{path} changed while it was copied; repeat the command");
        Self::Entry(Failure::operation(message))
    }

    /// Creates the error for a target that is of another type than its source.
    pub(super) fn occupied(target: impl Display, expected: &str) -> Self {
        let message = format!("cannot write {target}: it is not a {expected}; move it away");
        Self::Entry(Failure::operation(message))
    }

    /// Creates the error for a target that this copy has written before, under another name.
    pub(super) fn twice(target: impl Display) -> Self {
        let message = format!(
            "cannot write {target}: another entry was just copied to the same place; rename one"
        );
        Self::Entry(Failure::operation(message))
    }

    /// Creates the error for a directory that was named without `-r`.
    pub(super) fn not_recursive(path: impl Display) -> Self {
        Self::Entry(Failure::usage(format!("{path} is a directory: add -r to copy it")))
    }

    /// Creates the error for a failed system call on this machine.
    pub(super) fn local(path: &Path, error: impl Into<io::Error>) -> Self {
        let message = format!("cannot access {}: {}", shown_path(path), error.into());
        Self::Entry(Failure::local(message))
    }

    /// Creates the error for a response that violates the protocol.
    pub(super) fn invalid() -> Self {
        Self::Aborted(Failure::operation(
            "cannot continue the copy: the SFTP server of the space sent an invalid response; set \
             SFTP_SERVER to `built-in` in the template's environment",
        ))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let (Error::Entry(failure) | Error::Lost(failure) | Error::Aborted(failure)) = error;
        failure
    }
}

/// Returns bytes as text that cannot control a terminal. Different names stay different.
pub(super) fn shown(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.get(..MAX_PATH).unwrap_or(bytes).utf8_chunks() {
        for character in chunk.valid().chars() {
            if is_hidden(character) || character == '\\' {
                text.extend(character.escape_default());
            } else {
                text.push(character);
            }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}

/// Like [`shown`], for a local path.
pub(super) fn shown_path(path: &Path) -> String {
    shown(path.as_os_str().as_encoded_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_invalid_bytes_and_controls_are_escaped() {
        assert_eq!(shown(b"caf\xc3\xa9 'caf\xe9'\n\x1b\xc2\x9b"), r"café 'caf\xe9'\n\u{1b}\u{9b}");
    }
}
