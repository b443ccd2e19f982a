//! How well users proved who they are when they signed in.

use knot_core::model::{Passkey, Restriction};
use serde::{Deserialize, Serialize};

use super::{Fields, short_hash};

/// The strength of the sign-in that began a session.
///
/// It does not name the method, so each new way to sign in only has to choose one of these.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Factors {
    /// One factor, such as a password.
    #[default]
    One,
    /// A password link from an admin. So the user may set up the first second factor, even if that
    /// gives access to administrative permissions.
    Link,
    /// Two factors, or a link from the operator of a server.
    Two,
    /// A passkey with scopes or an expiry, by a hash of its id. It counts as two factors. The session
    /// has the passkey's scopes, and ends with it.
    RestrictedPasskey([u8; 12]),
}

impl Factors {
    /// Returns the value for a sign-in with a passkey.
    pub fn of_passkey(id: &str, passkey: &Passkey) -> Self {
        match passkey.restriction == Restriction::default() {
            true => Self::Two,
            false => Self::RestrictedPasskey(short_hash(id)),
        }
    }

    /// Encodes the value for a signed string.
    pub(super) fn to_bytes(self) -> Vec<u8> {
        match self {
            Self::One => vec![1],
            Self::Link => vec![2],
            Self::Two => vec![3],
            Self::RestrictedPasskey(hash) => [&[4], &hash[..]].concat(),
        }
    }
}

impl Fields<'_> {
    /// Decodes the output of [`Factors::to_bytes`].
    pub(super) fn factors(&mut self) -> Option<Factors> {
        match self.take()? {
            [1] => Some(Factors::One),
            [2] => Some(Factors::Link),
            [3] => Some(Factors::Two),
            [4] => self.take().map(Factors::RestrictedPasskey),
            _ => None,
        }
    }
}
