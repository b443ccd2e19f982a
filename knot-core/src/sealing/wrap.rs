//! Data keys, wrapped for single servers with HPKE (RFC 9180) in base mode, with X25519,
//! HKDF-SHA256 and ChaCha20-Poly1305.

use std::{fmt, str::FromStr};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use hpke::{
    Deserializable as _, Kem as _, OpModeR, OpModeS, Serializable as _,
    kem::X25519HkdfSha256 as Kem,
};
use zeroize::Zeroizing;

use crate::schema::{FieldValue, MapKey, Scalar};

type Kdf = hpke::kdf::HkdfSha256;
type Cipher = hpke::aead::ChaCha20Poly1305;
type PrivateKey = <Kem as hpke::Kem>::PrivateKey;
type EncappedKey = <Kem as hpke::Kem>::EncappedKey;

/// The application context that HPKE binds each wrapped key to.
const INFO: &[u8] = b"knot data key 1";
/// Length of an X25519 key and of an encapsulated key, in bytes.
const KEY_LEN: usize = 32;

/// A 32-byte secret key, wiped from memory when dropped.
pub(crate) type Secret = Zeroizing<[u8; 32]>;

/// A failure to read, wrap or unwrap a key. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WrapError {
    /// The key is not a valid X25519 key.
    #[error("invalid sealing key: expected 32 bytes in base64url")]
    Key,
    /// The key was wrapped for another server or purpose, or was modified.
    #[error("cannot unwrap the key: it is damaged or was wrapped for another server")]
    WrongKey,
    /// The cipher failed.
    #[error("cannot wrap the key")]
    Cipher,
}

/// The public half of a server's sealing key. Only this server can unwrap what is wrapped for it.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SealingKey([u8; KEY_LEN]);

impl fmt::Display for SealingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE64_URL_SAFE_NO_PAD.encode(self.0))
    }
}

impl fmt::Debug for SealingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SealingKey({self})")
    }
}

impl FromStr for SealingKey {
    type Err = WrapError;

    fn from_str(text: &str) -> Result<Self, WrapError> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).map_err(|_| WrapError::Key)?;
        bytes.try_into().map(Self).map_err(|_| WrapError::Key)
    }
}

impl From<SealingKey> for String {
    fn from(key: SealingKey) -> Self {
        key.to_string()
    }
}

impl TryFrom<String> for SealingKey {
    type Error = WrapError;

    fn try_from(text: String) -> Result<Self, WrapError> {
        text.parse()
    }
}

impl serde::Serialize for SealingKey {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> serde::Deserialize<'de> for SealingKey {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)?.parse().map_err(serde::de::Error::custom)
    }
}

impl MapKey for SealingKey {
    fn to_key(&self) -> String {
        self.to_string()
    }

    fn from_key(key: &str) -> Option<Self> {
        key.parse().ok()
    }
}

#[diagnostic::do_not_recommend]
impl FieldValue for SealingKey {
    fn to_scalar(&self) -> Scalar {
        Scalar::Text(self.to_string())
    }

    fn from_scalar(scalar: &Scalar) -> Option<Self> {
        match scalar {
            Scalar::Text(text) => text.parse().ok(),
            _ => None,
        }
    }
}

/// A server's X25519 key pair. `Debug` shows only the public half.
pub struct SealingKeyPair {
    private: PrivateKey,
    public: SealingKey,
}

impl SealingKeyPair {
    /// Generates a random key pair.
    pub fn generate() -> Self {
        Self::new(Kem::gen_keypair_with_rng(&mut rand::rng()).0)
    }

    /// Parses the output of [`SealingKeyPair::to_base64`].
    ///
    /// # Errors
    /// The string is not a valid key.
    pub fn from_base64(text: &str) -> Result<Self, WrapError> {
        let bytes =
            Zeroizing::new(BASE64_URL_SAFE_NO_PAD.decode(text).map_err(|_| WrapError::Key)?);
        PrivateKey::from_bytes(&bytes).map(Self::new).map_err(|_| WrapError::Key)
    }

    fn new(private: PrivateKey) -> Self {
        let public = SealingKey(Kem::sk_to_pk(&private).to_bytes().into());
        Self { private, public }
    }

    /// Encodes the private key. The result is secret.
    pub fn to_base64(&self) -> Zeroizing<String> {
        let bytes: Zeroizing<[u8; KEY_LEN]> = Zeroizing::new(self.private.to_bytes().into());
        Zeroizing::new(BASE64_URL_SAFE_NO_PAD.encode(*bytes))
    }

    /// Returns the public half.
    pub fn public(&self) -> SealingKey {
        self.public
    }

    /// Unwraps a key that [`Wrapped::wrap`] wrapped for this key pair and purpose.
    pub(crate) fn unwrap(&self, wrapped: &Wrapped, purpose: &[u8]) -> Result<Secret, WrapError> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(&wrapped.0).map_err(|_| WrapError::WrongKey)?;
        let (encapped, ciphertext) = bytes.split_at_checked(KEY_LEN).ok_or(WrapError::WrongKey)?;
        let encapped = EncappedKey::from_bytes(encapped).map_err(|_| WrapError::WrongKey)?;
        let opened = hpke::single_shot_open::<Cipher, Kdf, Kem>(
            &OpModeR::Base,
            &self.private,
            &encapped,
            INFO,
            ciphertext,
            purpose,
        );
        let opened = Zeroizing::new(opened.map_err(|_| WrapError::WrongKey)?);
        opened.as_slice().try_into().map(Zeroizing::new).map_err(|_| WrapError::WrongKey)
    }
}

impl fmt::Debug for SealingKeyPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SealingKeyPair({})", self.public)
    }
}

/// A data key, wrapped for one server: the encapsulated key and the ciphertext, in base64url.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wrapped(String);

impl Wrapped {
    /// Wraps a secret so that only the holder of `receiver` can unwrap it, and only for this
    /// purpose.
    pub(crate) fn wrap(
        secret: &Secret,
        receiver: SealingKey,
        purpose: &[u8],
    ) -> Result<Self, WrapError> {
        let receiver =
            <Kem as hpke::Kem>::PublicKey::from_bytes(&receiver.0).map_err(|_| WrapError::Key)?;
        let (encapped, ciphertext) = hpke::single_shot_seal_with_rng::<Cipher, Kdf, Kem>(
            &OpModeS::Base,
            &receiver,
            INFO,
            secret.as_slice(),
            purpose,
            &mut rand::rng(),
        )
        .map_err(|_| WrapError::Cipher)?;
        let bytes = [encapped.to_bytes().as_slice(), &ciphertext].concat();
        Ok(Self(BASE64_URL_SAFE_NO_PAD.encode(bytes)))
    }
}

#[diagnostic::do_not_recommend]
impl FieldValue for Wrapped {
    fn to_scalar(&self) -> Scalar {
        Scalar::Text(self.0.clone())
    }

    fn from_scalar(scalar: &Scalar) -> Option<Self> {
        match scalar {
            Scalar::Text(text) => Some(Self(text.clone())),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrapped_keys_open_only_for_their_server_and_purpose() {
        let (receiver, other) = (SealingKeyPair::generate(), SealingKeyPair::generate());
        let secret = Zeroizing::new([7; 32]);
        let wrapped = Wrapped::wrap(&secret, receiver.public(), b"a").unwrap();
        assert_eq!(receiver.unwrap(&wrapped, b"a"), Ok(secret));
        assert_eq!(receiver.unwrap(&wrapped, b"b"), Err(WrapError::WrongKey));
        assert_eq!(other.unwrap(&wrapped, b"a"), Err(WrapError::WrongKey));
        for text in ["", "AAAA", &wrapped.0[..wrapped.0.len() - 4]] {
            assert_eq!(receiver.unwrap(&Wrapped(text.to_owned()), b"a"), Err(WrapError::WrongKey));
        }
    }

    #[test]
    fn key_pairs_round_trip_and_debug_shows_no_secret() {
        let key = SealingKeyPair::generate();
        let back = SealingKeyPair::from_base64(&key.to_base64()).unwrap();
        assert_eq!(back.public(), key.public());
        assert_eq!(key.public().to_string().parse(), Ok(key.public()));
        assert!(!format!("{key:?}").contains(key.to_base64().as_str()));
    }
}
