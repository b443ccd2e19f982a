//! Sealed secrets, as documents store them, and opened secrets in memory.

use std::{fmt, str::FromStr};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use uuid::Uuid;
use zeroize::Zeroizing;

use super::wrap::Secret;
use crate::{
    id::DocId,
    schema::{FieldValue, Scalar},
};

/// Prefix of every sealed string.
const PREFIX: &str = "sealed1.";

/// The document and field of a secret. A sealed value opens only in its own location: a copy in
/// another field or document is useless.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SecretLocation<'a> {
    /// The document.
    pub doc: DocId,
    /// The field, such as `value` or `environment/PASSWORD`.
    pub field: &'a str,
}

impl SecretLocation<'_> {
    /// Unambiguous, because a kind contains no slash and all UUIDs have the same length.
    fn to_bytes(self) -> Vec<u8> {
        format!("{}/{}", self.doc, self.field).into_bytes()
    }
}

/// A sealed secret: the id of the data key, and the ciphertext of ChaCha20-Poly1305 (RFC 8439) with
/// a random nonce. The default has no secret.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sealed {
    /// The id of the data key's document.
    pub(crate) data_key: Uuid,
    /// Nonce, ciphertext and tag; empty if there is no secret.
    bytes: Vec<u8>,
}

/// An opened secret. It is wiped from memory when dropped, and never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Plaintext(Zeroizing<Vec<u8>>);

impl Plaintext {
    /// Returns the secret.
    pub fn expose(&self) -> &[u8] {
        &self.0
    }

    /// Returns the secret as a string, if it is valid UTF-8.
    pub fn expose_text(&self) -> Option<&str> {
        std::str::from_utf8(&self.0).ok()
    }
}

impl fmt::Debug for Plaintext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Plaintext(…)")
    }
}

/// The value was sealed with another key or for another location, or was modified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Damaged;

impl Sealed {
    /// Returns whether there is no secret.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Encrypts a secret with a data key. `data_key` is the id of that key's document.
    pub(crate) fn seal(
        data_key: Uuid,
        key: &Secret,
        location: SecretLocation<'_>,
        secret: &[u8],
    ) -> Result<Self, Damaged> {
        let nonce: [u8; NONCE_LEN] = rand::random();
        let mut text = Zeroizing::new(secret.to_vec());
        let aad = Aad::from(location.to_bytes());
        let tag = cipher(key)?
            .seal_in_place_separate_tag(Nonce::assume_unique_for_key(nonce), aad, &mut text)
            .map_err(|_| Damaged)?;
        Ok(Self { data_key, bytes: [&nonce, text.as_slice(), tag.as_ref()].concat() })
    }

    /// Decrypts the secret with its data key.
    pub(crate) fn open(
        &self,
        key: &Secret,
        location: SecretLocation<'_>,
    ) -> Result<Plaintext, Damaged> {
        let (nonce, text) = self.bytes.split_first_chunk::<NONCE_LEN>().ok_or(Damaged)?;
        let mut text = Zeroizing::new(text.to_vec());
        let aad = Aad::from(location.to_bytes());
        let length = cipher(key)?
            .open_in_place(Nonce::assume_unique_for_key(*nonce), aad, &mut text)
            .map_err(|_| Damaged)?
            .len();
        text.truncate(length);
        Ok(Plaintext(text))
    }
}

fn cipher(key: &Secret) -> Result<LessSafeKey, Damaged> {
    let key = UnboundKey::new(&CHACHA20_POLY1305, key.as_slice()).map_err(|_| Damaged)?;
    Ok(LessSafeKey::new(key))
}

impl fmt::Display for Sealed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, text) = (self.data_key.simple(), BASE64_URL_SAFE_NO_PAD.encode(&self.bytes));
        write!(f, "{PREFIX}{key}.{text}")
    }
}

/// A string that is not a sealed value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a sealed value")]
pub struct ParseSealedError;

impl FromStr for Sealed {
    type Err = ParseSealedError;

    fn from_str(text: &str) -> Result<Self, ParseSealedError> {
        let (key, text) = text
            .strip_prefix(PREFIX)
            .and_then(|text| text.split_once('.'))
            .ok_or(ParseSealedError)?;
        let data_key = Uuid::try_parse(key).map_err(|_| ParseSealedError)?;
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).map_err(|_| ParseSealedError)?;
        Ok(Self { data_key, bytes })
    }
}

#[diagnostic::do_not_recommend]
impl FieldValue for Sealed {
    fn to_scalar(&self) -> Scalar {
        if self.is_empty() { Scalar::Null } else { Scalar::Text(self.to_string()) }
    }

    fn from_scalar(scalar: &Scalar) -> Option<Self> {
        match scalar {
            Scalar::Null => Some(Self::default()),
            Scalar::Text(text) => text.parse().ok(),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::id::Kind;

    fn location(field: &str) -> SecretLocation<'_> {
        SecretLocation { doc: DocId { kind: Kind::new("thing"), uuid: Uuid::nil() }, field }
    }

    proptest! {
        #[test]
        fn secrets_open_only_unchanged_in_their_location_with_their_key(
            secret in proptest::collection::vec(any::<u8>(), 0..200),
            at in any::<prop::sample::Index>(),
        ) {
            let (key, other) = (Zeroizing::new([1; 32]), Zeroizing::new([2; 32]));
            let id = Uuid::from_u128(5);
            let sealed = Sealed::seal(id, &key, location("a"), &secret).unwrap();
            let read = Sealed::from_scalar(&sealed.to_scalar()).unwrap();
            prop_assert_eq!(&read, &sealed);
            prop_assert_eq!(read.data_key, id);
            let opened = read.open(&key, location("a")).unwrap();
            prop_assert_eq!(opened.expose(), secret.as_slice());
            prop_assert_eq!(read.open(&key, location("b")), Err(Damaged));
            prop_assert_eq!(read.open(&other, location("a")), Err(Damaged));
            let mut changed = sealed;
            let at = at.index(changed.bytes.len());
            changed.bytes[at] ^= 1;
            prop_assert_eq!(changed.open(&key, location("a")), Err(Damaged));
        }

        #[test]
        fn parsing_never_panics(text in ".{0,80}") {
            if let Ok(sealed) = text.parse::<Sealed>() {
                prop_assert!(sealed.open(&Zeroizing::new([0; 32]), location("a")).is_err());
            }
            format!("{PREFIX}{}.{text}", Uuid::nil()).parse::<Sealed>().ok();
        }
    }

    #[test]
    fn formatting_shows_no_secret() {
        let key = Zeroizing::new([1; 32]);
        let sealed = Sealed::seal(Uuid::nil(), &key, location("a"), b"hunter2").unwrap();
        let plain = sealed.open(&key, location("a")).unwrap();
        assert_eq!(plain.expose_text(), Some("hunter2"));
        assert!(!format!("{plain:?} {sealed:?} {sealed}").contains("hunter2"));
    }
}
