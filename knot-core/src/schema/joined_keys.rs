//! The keys of members at any depth. Descriptors need them as `&'static str`.

use std::sync::OnceLock;

/// Keys of members, each joined once with the key of its struct. The declarations bound their number.
#[derive(Debug, Default)]
pub struct JoinedKeys(OnceLock<Box<Joined>>);

#[derive(Debug)]
struct Joined {
    parts: [&'static str; 3],
    key: String,
    next: JoinedKeys,
}

impl JoinedKeys {
    /// Creates an empty list.
    pub const fn new() -> Self {
        Self(OnceLock::new())
    }

    /// Returns `prefix.member`.
    pub fn join(&'static self, prefix: &'static str, member: &'static str) -> &'static str {
        self.concat([prefix, ".", member])
    }

    pub(super) fn concat(&'static self, parts: [&'static str; 3]) -> &'static str {
        let mut keys = self;
        let new = || Box::new(Joined { parts, key: parts.concat(), next: Self::new() });
        loop {
            let joined = keys.0.get_or_init(new);
            if joined.parts == parts {
                return &joined.key;
            }
            keys = &joined.next;
        }
    }
}
