//! The identity file of a server: cluster and server id, keys, and the cluster CA. It is stored
//! next to the database.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::keys::{self, Authority, KeyFingerprint, KeyPair};
use crate::{
    id::ServerId,
    model::RestoreNumber,
    secrets::{SealingKeyPair, WrapError},
    wire,
};

/// Name of the file in the data directory.
pub const FILE_NAME: &str = "identity";

/// The identity could not be read or written. Nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The file cannot be read or written.
    #[error("cannot read or write {path}")]
    File {
        /// Path of the file.
        path: PathBuf,
        /// Cause.
        #[source]
        source: io::Error,
    },
    /// The directory contains no identity.
    #[error("no server in {0}: create a cluster there, or join one")]
    Missing(PathBuf),
    /// The directory already contains an identity.
    #[error("{0} already contains a server: use another directory")]
    Exists(PathBuf),
    /// The file is damaged.
    #[error("{0} is damaged: restore it from a backup")]
    Damaged(PathBuf),
    /// A key could not be generated or read.
    #[error(transparent)]
    Key(#[from] keys::Error),
    /// The sealing key could not be read.
    #[error(transparent)]
    Sealing(#[from] WrapError),
    /// A key rotation is still in progress.
    #[error("the rotation to key {0} is still in progress: finish it first")]
    RotationInProgress(KeyFingerprint),
}

/// Identity of a server. It contains secrets, which its `Debug` output omits.
#[derive(Debug)]
pub struct Identity {
    /// Id of the cluster.
    pub cluster: Uuid,
    /// Id of the server.
    pub server: ServerId,
    /// The server's current key.
    pub key: Arc<KeyPair>,
    /// The new key during a rotation. It becomes the current key after every peer has confirmed it.
    pub next: Option<Arc<KeyPair>>,
    /// Key pair with which this server unwraps data keys.
    pub sealing: Arc<SealingKeyPair>,
    /// The cluster CA.
    pub authority: Authority,
    /// The restore from which this disk of the server stems.
    pub restore: RestoreNumber,
}

/// Secret of 32 bytes. Its `Debug` output omits the bytes.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(pub [u8; 32]);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret(…)")
    }
}

/// Format of the identity file.
#[derive(Serialize, Deserialize)]
struct Stored {
    cluster: Uuid,
    server: ServerId,
    key: String,
    next: Option<String>,
    sealing: String,
    authority_key: String,
    authority_certificate: Vec<u8>,
    #[serde(default)]
    restore: RestoreNumber,
}

impl Identity {
    /// Creates the identity of the first server of a new cluster.
    ///
    /// # Errors
    /// A key could not be generated.
    pub fn generate() -> Result<Self, Error> {
        Ok(Self {
            cluster: Uuid::now_v7(),
            server: ServerId(Uuid::now_v7()),
            key: Arc::new(KeyPair::generate()?),
            next: None,
            sealing: Arc::new(SealingKeyPair::generate()),
            authority: Authority::generate()?,
            restore: RestoreNumber::default(),
        })
    }

    /// Returns the certificates for one of this server's keys: its own certificate, and that of the
    /// CA that signed it.
    ///
    /// # Errors
    /// The certificate could not be signed.
    pub fn chain(&self, key: &KeyPair) -> Result<Vec<CertificateDer<'static>>, Error> {
        let own = self.authority.sign(&self.server.to_string(), key)?;
        Ok(vec![own, self.authority.certificate().clone()])
    }

    /// Returns whether a data directory contains an identity.
    pub fn exists(data_dir: &Path) -> bool {
        data_dir.join(FILE_NAME).exists()
    }

    /// Reads the identity from a data directory.
    ///
    /// # Errors
    /// There is no identity, or it cannot be read.
    pub fn load(data_dir: &Path) -> Result<Self, Error> {
        let path = data_dir.join(FILE_NAME);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(Error::Missing(data_dir.to_owned()));
            }
            Err(source) => return Err(Error::File { path, source }),
        };
        Self::parse(&bytes, &path)
    }

    /// Reads an identity from the content of its file. Errors name `path`.
    ///
    /// # Errors
    /// The content is damaged.
    pub fn parse(bytes: &[u8], path: &Path) -> Result<Self, Error> {
        let stored: Stored = wire::decode(bytes).map_err(|_| Error::Damaged(path.to_owned()))?;
        let certificate = CertificateDer::from(stored.authority_certificate);
        let authority_key = KeyPair::from_base64(&stored.authority_key)?;
        Ok(Self {
            cluster: stored.cluster,
            server: stored.server,
            key: Arc::new(KeyPair::from_base64(&stored.key)?),
            next: stored.next.as_deref().map(KeyPair::from_base64).transpose()?.map(Arc::new),
            sealing: Arc::new(SealingKeyPair::from_base64(&stored.sealing)?),
            authority: Authority::from_parts(authority_key, certificate),
            restore: stored.restore,
        })
    }

    /// Writes the identity to a data directory that has none. Only the owner can read the file.
    ///
    /// # Errors
    /// There already is an identity, or the file cannot be written.
    pub fn save(&self, data_dir: &Path) -> Result<(), Error> {
        if Self::exists(data_dir) {
            return Err(Error::Exists(data_dir.to_owned()));
        }
        self.write(data_dir)
    }

    /// Starts a key rotation: generates a new key, and stores it next to the current one. The
    /// server keeps using the current key with each peer until that peer has confirmed the new one.
    ///
    /// This needs neither the database nor another server. To apply the rotation to a running
    /// server, call [`Net::rotate_key`](super::Net::rotate_key).
    ///
    /// # Errors
    /// Another rotation is in progress, or the identity cannot be read or written.
    pub fn rotate_key(data_dir: &Path) -> Result<KeyFingerprint, Error> {
        let mut identity = Self::load(data_dir)?;
        if let Some(next) = &identity.next {
            return Err(Error::RotationInProgress(next.public()));
        }
        let next = KeyPair::generate()?;
        let public = next.public();
        identity.next = Some(Arc::new(next));
        identity.write(data_dir)?;
        Ok(public)
    }

    /// Finishes a key rotation: makes the new key the current one, and removes the old one from the
    /// file.
    ///
    /// # Errors
    /// The identity cannot be read or written.
    pub fn finish_rotation(data_dir: &Path) -> Result<(), Error> {
        let mut identity = Self::load(data_dir)?;
        let Some(next) = identity.next.take() else { return Ok(()) };
        identity.key = next;
        identity.write(data_dir)
    }

    /// Replaces the identity in a data directory, when a server becomes the sole survivor of its
    /// cluster.
    ///
    /// # Errors
    /// There is no identity, or the file cannot be written.
    pub fn replace(&self, data_dir: &Path) -> Result<(), Error> {
        Self::load(data_dir)?;
        self.write(data_dir)
    }

    fn write(&self, data_dir: &Path) -> Result<(), Error> {
        let stored = Stored {
            cluster: self.cluster,
            server: self.server,
            key: self.key.to_base64(),
            next: self.next.as_ref().map(|key| key.to_base64()),
            sealing: self.sealing.to_base64().to_string(),
            authority_key: self.authority.key().to_base64(),
            authority_certificate: self.authority.certificate().to_vec(),
            restore: self.restore,
        };
        let path = data_dir.join(FILE_NAME);
        let bytes = wire::encode(&stored).map_err(|_| Error::Damaged(path.clone()))?;
        crate::file::replace(&path, &bytes).map_err(|source| Error::File { path, source })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn identities_are_stored_and_never_overwritten() {
        let data_dir = tempfile::tempdir().unwrap();
        assert!(matches!(Identity::load(data_dir.path()), Err(Error::Missing(_))));
        let identity = Identity::generate().unwrap();
        identity.save(data_dir.path()).unwrap();
        let mode = fs::metadata(data_dir.path().join(FILE_NAME)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let back = Identity::load(data_dir.path()).unwrap();
        assert_eq!((back.cluster, back.server), (identity.cluster, identity.server));
        assert_eq!(back.key.public(), identity.key.public());
        assert_eq!(back.sealing.public(), identity.sealing.public());
        assert!(matches!(identity.save(data_dir.path()), Err(Error::Exists(_))));
    }

    #[test]
    fn both_keys_are_stored_until_the_rotation_is_finished() {
        let data_dir = tempfile::tempdir().unwrap();
        let identity = Identity::generate().unwrap();
        identity.save(data_dir.path()).unwrap();
        let next = Identity::rotate_key(data_dir.path()).unwrap();
        let back = Identity::load(data_dir.path()).unwrap();
        assert_eq!(back.key.public(), identity.key.public());
        assert_eq!(back.next.unwrap().public(), next);
        let second = Identity::rotate_key(data_dir.path());
        assert!(matches!(second, Err(Error::RotationInProgress(key)) if key == next));
        Identity::finish_rotation(data_dir.path()).unwrap();
        let back = Identity::load(data_dir.path()).unwrap();
        assert_eq!(back.key.public(), next);
        assert!(back.next.is_none());
    }
}
