//! Packs values into objects: CBOR, signed with Ed25519, compressed with zstd, and encrypted with
//! age if the name ends in `.age`.
//!
//! age does not say who wrote an object. Without the signature, anyone who may write to the store
//! could plant a backup with an admin in it.

use std::{
    collections::BTreeSet,
    io::{self, Read, Write as _},
    iter,
    ops::RangeInclusive,
    sync::Arc,
};

use age::{DecryptError, Decryptor, Encryptor, x25519};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use knot_core::{clock::Timestamp, net::identity::Identity, wire};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use sha2::{Digest as _, Sha256};
use tokio::task::spawn_blocking;

use super::Error;
use crate::bucket::{Bucket, Object};

/// Raise this if an older version would restore a new object wrongly.
const FORMAT: u32 = 1;
/// The largest object that a reader downloads or unpacks, in bytes.
const MAX_OBJECT: u64 = 256 << 20;
/// The same for objects that are not encrypted, which running servers read.
const MAX_PLAIN_OBJECT: u64 = 1 << 20;
/// The same for a list of void objects, which has 16 bytes for each.
const MAX_VOID_LIST: u64 = 128 << 20;

/// The outer layer of an object. It is the same in all formats.
#[derive(Serialize, Deserialize)]
struct Envelope {
    format: u32,
    version: String,
    body: Bytes,
    signature: Bytes,
}

impl Envelope {
    /// Returns the signed bytes. They include the name, so that no object can stand in for another.
    fn message(&self, name: &str) -> Vec<u8> {
        let Self { format, version, body, .. } = self;
        let heading = format!("knot backup\0{format}\0{version}\0{name}\0");
        [heading.as_bytes(), &Sha256::digest(body)].concat()
    }
}

/// The key that signs a cluster's objects: that of the cluster CA.
#[derive(Clone, Debug)]
pub struct Signer(Arc<Ed25519KeyPair>);

impl Signer {
    /// Returns the signer of a server's cluster.
    ///
    /// # Errors
    /// The identity is damaged.
    pub fn of(identity: &Identity) -> Result<Self, Error> {
        let der = BASE64_STANDARD.decode(identity.authority.key().to_base64()).ok();
        let key = der.and_then(|der| Ed25519KeyPair::from_pkcs8_maybe_unchecked(&der).ok());
        key.map(|key| Self(key.into())).ok_or(Error::Damaged("the cluster CA's key".to_owned()))
    }

    /// Returns the public key, in base64.
    pub fn public(&self) -> String {
        BASE64_STANDARD.encode(self.0.public_key())
    }

    fn sign(&self, name: &str, format: u32, body: Bytes) -> Envelope {
        let version = env!("CARGO_PKG_VERSION").to_owned();
        let unsigned = Envelope { format, version, body, signature: Bytes::new() };
        let signature = self.0.sign(&unsigned.message(name));
        Envelope { signature: Bytes::copy_from_slice(signature.as_ref()), ..unsigned }
    }
}

/// Parses a public age key.
///
/// # Errors
/// [`Error::Recipient`].
#[expect(deprecated, reason = "see `settings::generate_key`")]
pub fn parse_recipient(text: &str) -> Result<x25519::Recipient, Error> {
    text.parse().map_err(|_| Error::Recipient(text.to_owned()))
}

/// A store, with the keys to write objects.
#[derive(Clone, Debug)]
pub struct Target {
    /// The cluster's objects.
    pub bucket: Bucket,
    /// The key that signs them.
    pub signer: Signer,
    /// The public age keys to encrypt for.
    pub recipients: BTreeSet<String>,
}

impl Target {
    /// Returns a reader of the objects that are not encrypted.
    pub fn source(&self) -> Source {
        Source {
            bucket: self.bucket.clone(),
            signer: self.signer.public(),
            key: None,
            voided: Vec::new(),
        }
    }

    pub(super) async fn write<T>(&self, name: &str, value: T) -> Result<(), Error>
    where
        T: Serialize + Send + 'static,
    {
        Ok(self.bucket.create(name, self.pack(name, value).await?).await?)
    }

    pub(super) async fn pack<T>(&self, name: &str, value: T) -> Result<Bytes, Error>
    where
        T: Serialize + Send + 'static,
    {
        let (target, name) = (self.clone(), name.to_owned());
        let pack = move || {
            let packed =
                compress(&target.signer.sign(&name, FORMAT, wire::encode(&value)?.into()))?;
            if is_encrypted(&name) { target.encrypt(&packed) } else { Ok(packed) }
        };
        spawn_blocking(pack).await.map_err(io::Error::from)?
    }

    fn encrypt(&self, plain: &[u8]) -> Result<Bytes, Error> {
        let recipients = self.recipients.iter().map(|text| parse_recipient(text));
        let recipients: Vec<_> = recipients.collect::<Result<_, _>>()?;
        let encryptor = Encryptor::with_recipients(recipients.iter().map(|one| one as _));
        let mut writer = encryptor.map_err(|_| Error::NoRecipient)?.wrap_output(Vec::new())?;
        writer.write_all(plain)?;
        Ok(writer.finish()?.into())
    }
}

fn compress(envelope: &Envelope) -> Result<Bytes, Error> {
    let plain = wire::encode(envelope)?;
    if plain.len() as u64 > MAX_OBJECT {
        return Err(io::Error::other("the history of some documents is too large").into());
    }
    Ok(zstd::bulk::compress(&plain, zstd::DEFAULT_COMPRESSION_LEVEL)?.into())
}

/// A store, with the keys to read objects.
#[derive(Clone)]
pub struct Source {
    /// The cluster's objects.
    pub bucket: Bucket,
    /// The result of [`Signer::public`].
    pub signer: String,
    /// The secret age key.
    pub key: Option<x25519::Identity>,
    /// Objects that the store received at these times are ignored, and so are cuts of these times.
    pub voided: Vec<RangeInclusive<Timestamp>>,
}

impl Source {
    pub(super) fn is_voided(&self, object: &Object) -> bool {
        self.is_voided_time(object.created)
    }

    /// A copy of the store changes the times of objects, but not those of the cuts in them.
    pub(super) fn is_voided_time(&self, time: Timestamp) -> bool {
        self.voided.iter().any(|period| period.contains(&time))
    }

    pub(super) async fn read<T>(&self, name: String) -> Result<T, Error>
    where
        T: DeserializeOwned + Send + 'static,
    {
        let (source, bytes) = (self.clone(), self.bucket.read(&name, limit(&name)).await?);
        spawn_blocking(move || source.unpack(&name, &bytes)).await.map_err(io::Error::from)?
    }

    /// Like [`Source::read`], but returns `None` for an object that is missing or unusable.
    pub(super) async fn read_valid<T>(&self, name: String) -> Result<Option<T>, Error>
    where
        T: DeserializeOwned + Send + 'static,
    {
        match self.read(name).await {
            Err(error) if error.is_of_one_object() => Ok(None),
            read => read.map(Some),
        }
    }

    fn unpack<T: DeserializeOwned>(&self, name: &str, bytes: &[u8]) -> Result<T, Error> {
        let damaged = || Error::Damaged(name.to_owned());
        let envelope = match is_encrypted(name) {
            true => decompress(self.decrypt(name, bytes)?, limit(name)),
            false => decompress(bytes, limit(name)),
        };
        let envelope = envelope.ok_or_else(damaged)?;
        let signer = BASE64_STANDARD.decode(&self.signer).unwrap_or_default();
        UnparsedPublicKey::new(&ED25519, signer)
            .verify(&envelope.message(name), &envelope.signature)
            .map_err(|_| Error::Forged(name.to_owned()))?;
        if envelope.format > FORMAT {
            return Err(Error::TooNew(envelope.version));
        }
        wire::decode(&envelope.body).map_err(|_| damaged())
    }

    fn decrypt(&self, name: &str, bytes: &[u8]) -> Result<impl Read, Error> {
        let key = self.key.as_ref().ok_or_else(|| Error::OtherKey(name.to_owned()))?;
        let reader =
            Decryptor::new_buffered(bytes).and_then(|age| age.decrypt(iter::once(key as _)));
        reader.map_err(|error| match error {
            DecryptError::NoMatchingKeys => Error::OtherKey(name.to_owned()),
            _ => Error::Damaged(name.to_owned()),
        })
    }
}

fn decompress(packed: impl Read, limit: u64) -> Option<Envelope> {
    let mut plain = Vec::new();
    zstd::Decoder::new(packed).ok()?.take(limit).read_to_end(&mut plain).ok()?;
    wire::decode(&plain).ok()
}

fn is_encrypted(name: &str) -> bool {
    name.ends_with(".age")
}

fn limit(name: &str) -> u64 {
    match name {
        _ if name.starts_with("void/") => MAX_VOID_LIST,
        _ if is_encrypted(name) => MAX_OBJECT,
        _ => MAX_PLAIN_OBJECT,
    }
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;
    use proptest::prelude::*;

    use super::*;
    use crate::cuts::Series;

    fn target() -> Target {
        let signer = Signer::of(&Identity::generate().unwrap()).unwrap();
        Target { bucket: Bucket::new(Arc::new(InMemory::new())), signer, recipients: [].into() }
    }

    fn object(target: &Target, name: &str, format: u32) -> Bytes {
        compress(&target.signer.sign(name, format, wire::encode(&7).unwrap().into())).unwrap()
    }

    #[tokio::test]
    async fn newer_backup() {
        let (target, name) = (target(), "cut/20300101T000000.000Z-0000000000000001/manifest");
        target.bucket.create(name, object(&target, name, FORMAT + 1)).await.unwrap();
        let error = Series::list(&target.source()).await.unwrap_err().to_string();
        assert!(error.contains(concat!("knot ", env!("CARGO_PKG_VERSION"))), "{error}");
    }

    #[test]
    fn an_object_is_valid_only_under_its_own_name() {
        let target = target();
        let bytes = object(&target, "old", FORMAT);
        assert_eq!(target.source().unpack::<u8>("old", &bytes).unwrap(), 7);
        assert!(matches!(target.source().unpack::<u8>("new", &bytes), Err(Error::Forged(_))));
    }

    proptest! {
        #[test]
        fn a_changed_byte_never_changes_the_value(at: prop::sample::Index, flip in 1..=u8::MAX) {
            let target = target();
            let mut bytes = object(&target, "one", FORMAT).to_vec();
            *at.get_mut(&mut bytes) ^= flip;
            match target.source().unpack::<u8>("one", &bytes) {
                Ok(value) => prop_assert_eq!(value, 7),
                Err(error) => prop_assert!(error.is_of_one_object()),
            }
        }
    }
}
