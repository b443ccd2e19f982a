//! Signed strings: cookies, tokens and links that only a member of this cluster can have created.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use hmac::{Hmac, KeyInit as _, Mac as _};
use knot_core::{
    id::Id,
    model::SessionKey,
    replica::Doc,
    secrets::{Keyring, SessionKeys, SigningKey},
};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::{Rejection, known};
use crate::problem::{Code, Problem};

/// Maximum length of a signed string, in bytes; longer ones are rejected unread.
const MAX_SIGNED_LEN: usize = 256;
/// Length of a signature, in bytes.
const SIGNATURE_LEN: usize = 32;
/// Length of a session key's id, in bytes.
const KEY_ID_LEN: usize = 16;

/// What a signed string is for. The signature covers the purpose, so a string is valid for one
/// only.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    Session,
    Token,
    ConfinedToken,
    Link,
    Invitation,
    Browser,
    PortTicket,
    PortPass,
    SignInState,
    EditorKey,
    Receipt,
}

impl Purpose {
    fn tag(self) -> &'static [u8] {
        match self {
            Self::Session => b"knot session 3\0",
            Self::Token => b"knot token 3\0",
            Self::ConfinedToken => b"knot confined token 1\0",
            Self::Link => b"knot link 2\0",
            Self::Invitation => b"knot invitation 1\0",
            Self::Browser => b"knot browser 1\0",
            Self::PortTicket => b"knot port ticket 3\0",
            Self::SignInState => b"knot sign-in state 1\0",
            Self::PortPass => b"knot port pass 3\0",
            Self::EditorKey => b"knot editor key 1\0",
            Self::Receipt => b"knot receipt 1\0",
        }
    }
}

/// This server has no key to sign with yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this server has not received the cluster's session keys yet: try again in a moment, or use \
     another server"
)]
pub struct NoKey;

/// The cluster's session keys: the newest one signs; signatures of all that are not retired are
/// valid.
#[derive(Clone, Debug)]
pub struct Keys(SessionKeys);

/// A decoded string whose signature has not been checked yet.
pub(super) struct Signed {
    pub(super) payload: Vec<u8>,
    key: Id<SessionKey>,
    signature: [u8; SIGNATURE_LEN],
}

impl Keys {
    /// Signs and verifies with these session keys.
    pub fn new(sessions: SessionKeys) -> Self {
        Self(sessions)
    }

    /// Returns the session keys.
    pub fn sessions(&self) -> &SessionKeys {
        &self.0
    }

    /// Returns the keyring with which this server seals and opens secrets.
    pub fn keyring(&self) -> &Keyring {
        self.0.keyring()
    }

    /// Returns the signature for the state of a sign-in, which can have any length.
    pub fn sign_state(&self, state: &str) -> Result<String, NoKey> {
        self.sign(Purpose::SignInState, &Sha256::digest(state))
    }

    /// Returns whether a key that is not retired has signed the state of a sign-in.
    pub fn has_signed_state(&self, state: &str, signature: &str) -> bool {
        let signed = self.verify(Purpose::SignInState, signature);
        signed.is_ok_and(|hash| hash == Sha256::digest(state).as_slice())
    }

    /// Returns the signature for the content of a receipt, which can have any length.
    pub(crate) fn sign_receipt(&self, content: &str) -> Result<String, NoKey> {
        self.sign(Purpose::Receipt, &Sha256::digest(content))
    }

    /// Returns whether a key has signed the content of a receipt. The key may be retired: a receipt grants nothing.
    pub(crate) fn has_signed_receipt(&self, content: &str, signature: &str) -> bool {
        let signed = self.verify_any(Purpose::Receipt, signature);
        signed.is_ok_and(|(hash, _)| hash == Sha256::digest(content).as_slice())
    }

    /// Signs a payload with the newest key. The result consists of the payload, the key's id and
    /// the signature, and is safe in headers and URLs.
    pub(super) fn sign(&self, purpose: Purpose, payload: &[u8]) -> Result<String, NoKey> {
        let key = self.0.newest().ok_or(NoKey)?;
        let signature = mac(&key, purpose, payload).finalize().into_bytes();
        let id = key.id.uuid();
        Ok(BASE64_URL_SAFE_NO_PAD.encode([payload, id.as_bytes(), &signature].concat()))
    }

    /// Returns the payload, if a key that is not retired has signed the string for this purpose.
    pub(super) fn verify(&self, purpose: Purpose, text: &str) -> Result<Vec<u8>, Rejection> {
        let signed = Signed::decode(text).ok_or(Rejection::Invalid)?;
        match self.check(purpose, &signed)?.retired {
            true => Err(Rejection::Invalid),
            false => Ok(signed.payload),
        }
    }

    /// Returns the payload and the key that has signed it for this purpose. The key may be retired.
    pub(super) fn verify_any(
        &self,
        purpose: Purpose,
        text: &str,
    ) -> Result<(Vec<u8>, Id<SessionKey>), Rejection> {
        let signed = Signed::decode(text).ok_or(Rejection::Invalid)?;
        self.check(purpose, &signed)?;
        Ok((signed.payload, signed.key))
    }

    /// Checks a signature, and returns the document of its key.
    pub(super) fn check(
        &self,
        purpose: Purpose,
        signed: &Signed,
    ) -> Result<Doc<SessionKey>, Rejection> {
        let document = known(self.keyring().replica(), signed.key);
        let document = document.map_err(|rejection| match rejection {
            Rejection::Behind => Rejection::UnknownKey,
            rejection => rejection,
        })?;
        // The document may arrive before the data key that opens it.
        let key = self.0.get(signed.key).ok_or(Rejection::UnknownKey)?;
        match mac(&key, purpose, &signed.payload).verify_slice(&signed.signature) {
            Ok(()) => Ok(document),
            Err(_) => Err(Rejection::Invalid),
        }
    }
}

impl Signed {
    pub(super) fn decode(text: &str) -> Option<Self> {
        if text.len() > MAX_SIGNED_LEN {
            return None;
        }
        let mut payload = BASE64_URL_SAFE_NO_PAD.decode(text).ok()?;
        let signature = payload.split_off(payload.len().checked_sub(SIGNATURE_LEN)?);
        let key = payload.split_off(payload.len().checked_sub(KEY_ID_LEN)?);
        let key = Id::from_uuid(Uuid::from_slice(&key).ok()?);
        Some(Self { payload, key, signature: signature.try_into().ok()? })
    }
}

fn mac(key: &SigningKey, purpose: Purpose, payload: &[u8]) -> Hmac<Sha256> {
    // HMAC pads shorter keys with zeros.
    let mut block = [0; 64];
    block.iter_mut().zip(key.secret.expose()).for_each(|(to, from)| *to = *from);
    Hmac::new(&block.into()).chain_update(purpose.tag()).chain_update(payload)
}

impl From<NoKey> for Problem {
    fn from(error: NoKey) -> Self {
        Self { retry_after: Some(5), ..Self::new(Code::Busy, error.to_string()) }
    }
}
