//! The SSH keys that servers hold for users: Ed25519 in the encoding of SSH (RFC 8709).

use base64::{Engine as _, prelude::BASE64_STANDARD};
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use zeroize::Zeroizing;

use super::{Keyring, SealError, Sealed, SecretLocation};
use crate::agent::credentials::{put_string, take_string};

/// The name of the key's type, and of its signatures.
const ALGORITHM: &str = "ssh-ed25519";
/// The number of the message `SSH_MSG_USERAUTH_REQUEST`.
const USER_AUTHENTICATION: u8 = 50;
/// The lengths that the id of a session can have: it is a hash.
const SESSION_ID_LEN: std::ops::RangeInclusive<usize> = 20..=64;

/// An SSH key that only signs users in. `Debug` shows no secret.
#[derive(Debug)]
pub struct SshKey(Ed25519KeyPair);

impl SshKey {
    /// Generates a key. Returns its sealed seed, and its public half as in `authorized_keys`.
    ///
    /// # Errors
    /// This server has no data key yet.
    pub fn generate(
        keyring: &Keyring,
        location: SecretLocation<'_>,
    ) -> Result<(Sealed, String), SealError> {
        let seed: Zeroizing<[u8; 32]> = Zeroizing::new(rand::random());
        let key = Self::from_seed(seed.as_slice()).ok_or(SealError::Cipher)?;
        let line = format!("{ALGORITHM} {}", BASE64_STANDARD.encode(key.public()));
        Ok((keyring.seal(location, seed.as_slice())?, line))
    }

    /// Returns the key with a seed of 32 bytes.
    pub fn from_seed(seed: &[u8]) -> Option<Self> {
        Ed25519KeyPair::from_seed_unchecked(seed).ok().map(Self)
    }

    /// Returns the public half.
    pub fn public(&self) -> Vec<u8> {
        with_algorithm(self.0.public_key().as_ref())
    }

    /// Signs a request to sign in with this key (RFC 4252, section 7). Returns `None` for all other
    /// data, such as a commit or a certificate.
    pub fn sign_authentication(&self, data: &[u8]) -> Option<Vec<u8>> {
        (authenticating_key(data)? == self.public())
            .then(|| with_algorithm(self.0.sign(data).as_ref()))
    }
}

fn with_algorithm(bytes: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    put_string(&mut encoded, ALGORITHM.as_bytes());
    put_string(&mut encoded, bytes);
    encoded
}

/// Returns the public key in a request for user authentication, if the data is exactly such a request.
fn authenticating_key(mut data: &[u8]) -> Option<&[u8]> {
    let session = take_string(&mut data)?;
    data = data.strip_prefix(&[USER_AUTHENTICATION])?;
    let _user = take_string(&mut data)?;
    let (service, method) = (take_string(&mut data)?, take_string(&mut data)?);
    // This says that a signature follows.
    data = data.strip_prefix(&[1])?;
    let (algorithm, key) = (take_string(&mut data)?, take_string(&mut data)?);
    match method {
        b"publickey" => {}
        b"publickey-hostbound-v00@openssh.com" => {
            let _host_key = take_string(&mut data)?;
        }
        _ => return None,
    }
    let is_valid = SESSION_ID_LEN.contains(&session.len())
        && service == b"ssh-connection"
        && algorithm == ALGORITHM.as_bytes()
        && data.is_empty();
    is_valid.then_some(key)
}

#[cfg(test)]
mod tests {
    use ring::signature::{ED25519, UnparsedPublicKey};

    use super::*;

    fn request(method: &str, key: &[u8], host_key: Option<&[u8]>) -> Vec<u8> {
        let mut data = Vec::new();
        put_string(&mut data, &[7; 32]);
        data.push(USER_AUTHENTICATION);
        for text in ["git", "ssh-connection", method] {
            put_string(&mut data, text.as_bytes());
        }
        data.push(1);
        for string in [ALGORITHM.as_bytes(), key].into_iter().chain(host_key) {
            put_string(&mut data, string);
        }
        data
    }

    #[test]
    fn a_key_signs_only_requests_to_sign_in_with_it() {
        let [key, other] = [1, 2].map(|byte| SshKey::from_seed(&[byte; 32]).unwrap());
        let plain = request("publickey", &key.public(), None);
        let bound = request("publickey-hostbound-v00@openssh.com", &key.public(), Some(b"host"));
        for data in [&plain, &bound] {
            let signature = key.sign_authentication(data).unwrap();
            let public = UnparsedPublicKey::new(&ED25519, key.0.public_key());
            public.verify(data, &signature[signature.len() - 64..]).unwrap();
            assert!((0..data.len()).all(|end| key.sign_authentication(&data[..end]).is_none()));
        }
        for data in [
            request("publickey", &other.public(), None),
            request("publickey", &key.public(), Some(b"more")),
            request("hostbased", &key.public(), None),
            [b"SSHSIG".as_slice(), &plain].concat(),
        ] {
            assert_eq!(key.sign_authentication(&data), None);
        }
    }
}
