//! The keys that leave a terminal: Enter, `~`, `.`, as in SSH.

/// Progress of the key sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Escape {
    /// In the middle of a line.
    MidLine,
    /// At the beginning of a line.
    LineStart,
    /// `~` at the beginning of a line.
    Tilde,
}

impl Escape {
    /// Returns the keys to forward, or `None` if they complete the sequence.
    pub(crate) fn filter(&mut self, keys: &[u8]) -> Option<Vec<u8>> {
        let mut forwarded = Vec::with_capacity(keys.len());
        for key in keys {
            *self = match (*self, key) {
                (Self::Tilde, b'.') => return None,
                (Self::LineStart, b'~') => Self::Tilde,
                (before, key) => {
                    if before == Self::Tilde {
                        forwarded.push(b'~');
                    }
                    if before != Self::Tilde || *key != b'~' {
                        forwarded.push(*key);
                    }
                    if matches!(key, b'\r' | b'\n') { Self::LineStart } else { Self::MidLine }
                }
            };
        }
        Some(forwarded)
    }
}
