//! The keys that sign sessions and API tokens.
//!
//! Each key is a document. So every server accepts what any server signed, and deleting a key
//! invalidates everything that it signed.

use std::{collections::BTreeMap, fmt, sync::Arc};

use parking_lot::Mutex;
use uuid::Uuid;
use zeroize::Zeroizing;

use super::{Keyring, NewKey, Plaintext, SecretLocation};
use crate::{
    id::{Author, Id},
    model::SessionKey,
    replica::{Batch, Committed, Doc, EditError},
};

/// A key that creates and verifies signatures.
#[derive(Clone, Debug)]
pub struct SigningKey {
    /// The id of the key, which is stored next to each signature.
    pub id: Id<SessionKey>,
    /// The 32 secret bytes.
    pub secret: Plaintext,
}

/// The session keys of the cluster that one server can open. Clones share the opened keys.
#[derive(Clone)]
pub struct SessionKeys {
    keyring: Keyring,
    opened: Arc<Mutex<BTreeMap<Id<SessionKey>, Plaintext>>>,
}

impl fmt::Debug for SessionKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SessionKeys")
    }
}

impl SessionKeys {
    /// Returns the session keys that `keyring` can open.
    pub fn new(keyring: Keyring) -> Self {
        Self { keyring, opened: Arc::default() }
    }

    /// Returns the keyring.
    pub fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    /// Returns the key for new signatures: the newest one, by number and id, that this server can
    /// open. `None` until one has arrived.
    pub fn newest(&self) -> Option<SigningKey> {
        let mut keys = self.keyring.replica.list::<SessionKey>();
        keys.retain(|key| !key.retired);
        keys.sort_by_key(|key| std::cmp::Reverse((key.number, key.id())));
        keys.iter().find_map(|key| self.open(key))
    }

    /// Returns the key that verifies a signature, even if it was retired; `None` if it was deleted or
    /// has not arrived.
    pub fn get(&self, id: Id<SessionKey>) -> Option<SigningKey> {
        self.open(&self.keyring.replica.get(id)?)
    }

    fn open(&self, key: &Doc<SessionKey>) -> Option<SigningKey> {
        let id = key.id();
        let mut opened = self.opened.lock();
        if let Some(secret) = opened.get(&id) {
            return Some(SigningKey { id, secret: secret.clone() });
        }
        match self.keyring.open(location(id), &key.key) {
            Ok(secret) => {
                opened.insert(id, secret.clone());
                Some(SigningKey { id, secret })
            }
            Err(error) => {
                tracing::debug!(key = %id, %error, "cannot open a session key");
                None
            }
        }
    }

    /// Creates a session key. Existing signatures stay valid.
    ///
    /// # Errors
    /// There is no data key to seal it with, or writing it failed.
    pub async fn add(&self, author: Author) -> Result<Committed<SessionKey>, EditError> {
        let mut batch = Batch::new(author);
        let id = self.add_to(&mut batch, None)?;
        self.keyring.replica.commit(batch).await?.get(id).ok_or(EditError::Unknown(id.into()))
    }

    /// Creates a session key and retires all others, in one commit. A session that a retired key
    /// signed is valid only if a member has recorded its sign-in.
    ///
    /// # Errors
    /// As for [`SessionKeys::add`].
    pub async fn retire_all(&self, author: Author) -> Result<(), EditError> {
        let mut batch = Batch::new(author);
        self.add_to(&mut batch, None)?;
        self.retire_in(&mut batch);
        self.keyring.replica.commit_large(batch).await.map(drop)
    }

    /// Creates a session key and deletes all others in one commit, so that all users must sign in
    /// again. Returns the number of deleted keys.
    ///
    /// API tokens stay valid on servers that hold their documents.
    ///
    /// # Errors
    /// As for [`SessionKeys::add`].
    pub async fn delete_all(&self, author: Author) -> Result<usize, EditError> {
        let mut batch = Batch::new(author);
        self.add_to(&mut batch, None)?;
        let deleted = self.delete_in(&mut batch);
        self.keyring.replica.commit_large(batch).await?;
        Ok(deleted)
    }

    /// Adds a new session key to a batch. It is sealed with the batch's data key, if there is one.
    pub(super) fn add_to(
        &self,
        batch: &mut Batch,
        data_key: Option<&NewKey>,
    ) -> Result<Id<SessionKey>, EditError> {
        let id = Id::<SessionKey>::from_uuid(Uuid::new_v4());
        let secret = Zeroizing::new(rand::random::<[u8; 32]>());
        let sealed = match data_key {
            Some(key) => key.seal(location(id), secret.as_slice()),
            None => self.keyring.seal(location(id), secret.as_slice()),
        };
        let sealed = sealed.map_err(|error| EditError::Refused(error.to_string()))?;
        let keys = self.keyring.replica.list::<SessionKey>();
        let number = keys.iter().map(|key| key.number).max().unwrap_or(0).saturating_add(1);
        batch.put(id, move |key| {
            key.set(SessionKey::number, number);
            key.set(SessionKey::key, sealed);
            Ok(())
        });
        Ok(id)
    }

    /// Lets a batch retire all keys that have been committed.
    pub(super) fn retire_in(&self, batch: &mut Batch) {
        for key in self.keyring.replica.list::<SessionKey>().iter().filter(|key| !key.retired) {
            batch.edit(key.id(), |key| {
                key.set(SessionKey::retired, true);
                Ok(())
            });
        }
    }

    /// Lets a batch delete all keys that have been committed, and returns their number.
    pub(super) fn delete_in(&self, batch: &mut Batch) -> usize {
        let keys = self.keyring.replica.list::<SessionKey>();
        keys.iter().for_each(|key| batch.delete(key.id()));
        self.opened.lock().clear();
        keys.len()
    }
}

fn location(id: Id<SessionKey>) -> SecretLocation<'static> {
    SecretLocation { doc: id.into(), field: "key" }
}
