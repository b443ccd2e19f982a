//! Ed25519 key pairs, their certificates for TLS, and the cluster CA.

use std::fmt;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, PKCS_ED25519};
use rustls::{
    pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer},
    server::ParsedCertificate,
};
use sha2::{Digest, Sha256};

pub use super::public_key::KeyFingerprint;

/// DER encoding of an Ed25519 key in PKCS#8 version 1 (RFC 8410, section 7), up to the 32 bytes of
/// the seed.
const PKCS8_PREFIX: [u8; 16] =
    [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// A key or certificate could not be created or read. Nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The bytes are not an Ed25519 key in PKCS#8 form.
    #[error("invalid private key: expected Ed25519 in PKCS#8 form")]
    PrivateKey(#[source] rcgen::Error),
    /// A certificate could not be signed.
    #[error("failed to sign a certificate")]
    Certificate(#[source] rcgen::Error),
    /// The bytes are not an X.509 certificate.
    #[error("invalid X.509 certificate")]
    NotACertificate(#[source] rustls::Error),
}

impl KeyFingerprint {
    /// Returns the fingerprint of a certificate's key. Ignores everything else in the certificate.
    pub fn of_certificate(certificate: &CertificateDer<'_>) -> Result<Self, Error> {
        let parsed = ParsedCertificate::try_from(certificate).map_err(Error::NotACertificate)?;
        Ok(Self::of_hash(Sha256::digest(parsed.subject_public_key_info()).into()))
    }
}

/// Ed25519 key pair. Its `Debug` output shows only the fingerprint.
pub struct KeyPair(rcgen::KeyPair);

impl KeyPair {
    /// Generates a random key pair.
    pub fn generate() -> Result<Self, Error> {
        rcgen::KeyPair::generate_for(&PKCS_ED25519).map(Self).map_err(Error::PrivateKey)
    }

    /// Derives the key pair from a 32-byte secret. The same secret always gives the same key pair.
    pub fn from_seed(seed: &[u8; 32]) -> Result<Self, Error> {
        let mut der = PKCS8_PREFIX.to_vec();
        der.extend_from_slice(seed);
        Self::from_der(der)
    }

    /// Reads a key pair that [`KeyPair::to_base64`] has written.
    pub fn from_base64(text: &str) -> Result<Self, Error> {
        let der = BASE64_STANDARD
            .decode(text)
            .map_err(|_| Error::PrivateKey(rcgen::Error::CouldNotParseKeyPair))?;
        Self::from_der(der)
    }

    fn from_der(der: Vec<u8>) -> Result<Self, Error> {
        rcgen::KeyPair::from_pkcs8_der_and_sign_algo(&PrivatePkcs8KeyDer::from(der), &PKCS_ED25519)
            .map(Self)
            .map_err(Error::PrivateKey)
    }

    /// Returns the private key as PKCS#8 DER in base64. It is a secret.
    pub fn to_base64(&self) -> String {
        BASE64_STANDARD.encode(self.0.serialized_der())
    }

    /// Returns the private key in the type that rustls expects. It is a secret.
    pub(super) fn to_rustls(&self) -> PrivateKeyDer<'static> {
        PrivatePkcs8KeyDer::from(self.0.serialize_der()).into()
    }

    /// Returns the fingerprint of the public key.
    pub fn public(&self) -> KeyFingerprint {
        use rcgen::PublicKeyData as _;
        KeyFingerprint::of_hash(Sha256::digest(self.0.subject_public_key_info()).into())
    }

    /// Returns a certificate for this key, signed by the key itself. TLS requires a certificate;
    /// this one proves nothing.
    pub fn self_signed(&self, name: &str) -> Result<CertificateDer<'static>, Error> {
        let certificate = parameters(name).self_signed(&self.0).map_err(Error::Certificate)?;
        Ok(certificate.der().clone())
    }
}

impl fmt::Debug for KeyPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyPair({})", self.public())
    }
}

/// Certificate authority of a cluster. Joining servers check its signature; no later connection
/// does.
#[derive(Debug)]
pub struct Authority {
    key: KeyPair,
    certificate: CertificateDer<'static>,
}

impl Authority {
    /// Creates the authority of a new cluster.
    pub fn generate() -> Result<Self, Error> {
        Self::of_key(KeyPair::generate()?)
    }

    /// Creates an authority with this private key.
    pub fn of_key(key: KeyPair) -> Result<Self, Error> {
        let signed = authority_parameters().self_signed(&key.0).map_err(Error::Certificate)?;
        let certificate = signed.der().clone();
        Ok(Self { key, certificate })
    }

    /// Restores an authority from its key and certificate.
    pub fn from_parts(key: KeyPair, certificate: CertificateDer<'static>) -> Self {
        Self { key, certificate }
    }

    /// Returns the private key. It is a secret.
    pub fn key(&self) -> &KeyPair {
        &self.key
    }

    /// Returns the certificate.
    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// Signs a certificate for `key`.
    pub fn sign(&self, name: &str, key: &KeyPair) -> Result<CertificateDer<'static>, Error> {
        let issuer = Issuer::new(authority_parameters(), &self.key.0);
        let signed = parameters(name).signed_by(&key.0, &issuer).map_err(Error::Certificate)?;
        Ok(signed.der().clone())
    }
}

/// Returns the parameters of the CA certificate. They are the same for all clusters, which differ
/// only in the key.
fn authority_parameters() -> CertificateParams {
    let mut parameters = parameters("knot cluster");
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters
}

/// Keeps rcgen's default validity (1975 to 4096), because no clock may decide who has access.
fn parameters(name: &str) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_seed_gives_the_same_key() {
        let first = KeyPair::from_seed(&[7; 32]).unwrap();
        let second = KeyPair::from_seed(&[7; 32]).unwrap();
        assert_eq!(first.public(), second.public());
        assert_ne!(first.public(), KeyPair::from_seed(&[8; 32]).unwrap().public());
    }

    #[test]
    fn keys_round_trip_through_text() {
        let key = KeyPair::generate().unwrap();
        let back = KeyPair::from_base64(&key.to_base64()).unwrap();
        assert_eq!(key.public(), back.public());
        assert_eq!(key.public(), key.public().to_string().parse().unwrap());
    }

    #[test]
    fn certificates_contain_the_signed_key() {
        let authority = Authority::generate().unwrap();
        let key = KeyPair::generate().unwrap();
        let certificate = authority.sign("a", &key).unwrap();
        assert_eq!(KeyFingerprint::of_certificate(&certificate).unwrap(), key.public());
        let own = key.self_signed("a").unwrap();
        assert_eq!(KeyFingerprint::of_certificate(&own).unwrap(), key.public());
    }

    #[test]
    fn invalid_fingerprints_are_rejected() {
        for text in ["", "12", &"g".repeat(64), &"é".repeat(32)] {
            assert!(text.parse::<KeyFingerprint>().is_err(), "{text}");
        }
    }
}
