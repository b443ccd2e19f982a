//! Fingerprints of public keys. This module does not need feature `net`, because documents contain
//! fingerprints.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::ParseError;

/// Fingerprint of a public key: the SHA-256 of its SubjectPublicKeyInfo (RFC 5280).
///
/// The default value is all zeros, which is the fingerprint of no known key.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct KeyFingerprint([u8; 32]);

#[cfg(feature = "net")]
impl KeyFingerprint {
    /// Creates a fingerprint from its bytes.
    pub(super) const fn of_hash(hash: [u8; 32]) -> Self {
        Self(hash)
    }
}

impl fmt::Display for KeyFingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for KeyFingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyFingerprint({self})")
    }
}

impl From<KeyFingerprint> for String {
    fn from(key: KeyFingerprint) -> Self {
        key.to_string()
    }
}

impl TryFrom<String> for KeyFingerprint {
    type Error = ParseError;

    fn try_from(text: String) -> Result<Self, ParseError> {
        text.parse()
    }
}

impl FromStr for KeyFingerprint {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let key = hex::FromHex::from_hex(text)
            .map_err(|_| ParseError::new(text, "a key fingerprint, 64 hexadecimal digits"))?;
        Ok(Self(key))
    }
}
