//! The host key, which all servers of the cluster share. A client that knows one server knows all
//! of them.

use knot_core::{
    id::Author,
    model::HostKey,
    replica::EditError,
    secrets::{Keyring, SecretLocation},
};
use russh::keys::PrivateKey;

/// Returns the host key, or `None` if this server cannot decrypt it yet.
pub(crate) fn open(keyring: &Keyring) -> Option<PrivateKey> {
    let document = keyring.replica().get(HostKey::id())?;
    match keyring.open(location(), &document.seed) {
        Ok(seed) => knot_ssh::host_key(seed.expose().try_into().ok()?),
        Err(error) => {
            tracing::debug!(%error, "cannot decrypt the SSH host key");
            None
        }
    }
}

/// Creates the host key if there is none. If two partitions each create one, all servers choose the
/// same one of them once they reconnect.
pub async fn create(keyring: &Keyring, author: Author) -> Result<(), EditError> {
    let replica = keyring.replica();
    if replica.get(HostKey::id()).is_some() {
        return Ok(());
    }
    rotate(keyring, author).await
}

/// Replaces the host key, because somebody else may know it.
pub async fn rotate(keyring: &Keyring, author: Author) -> Result<(), EditError> {
    let seed: [u8; 32] = rand::random();
    let sealed = keyring.seal(location(), &seed);
    let sealed = sealed.map_err(|error| EditError::Refused(error.to_string()))?;
    let made = keyring.replica().put::<HostKey, _>(HostKey::id(), author, move |key| {
        key.set(HostKey::seed, sealed);
        Ok(())
    });
    made.await.map(drop)
}

/// Returns the host key, and creates it if there is none.
pub(super) async fn ensure(keyring: &Keyring, author: Author) -> Result<PrivateKey, EditError> {
    create(keyring, author).await?;
    let undecryptable =
        || EditError::Refused("its data key has not arrived on this server yet".to_owned());
    open(keyring).ok_or_else(undecryptable)
}

fn location() -> SecretLocation<'static> {
    SecretLocation { doc: HostKey::id().into(), field: "seed" }
}

#[cfg(test)]
mod tests {
    use std::{path::Path, sync::Arc};

    use knot_core::{
        id::ServerId,
        model,
        replica::Service,
        secrets::SealingKeyPair,
        store::{memory::MemoryStore, sqlite::SqliteStore},
    };
    use uuid::Uuid;

    use super::*;

    #[tokio::test]
    async fn the_host_key_is_created_once() {
        let me = ServerId(Uuid::now_v7());
        let store = Box::new(MemoryStore::new());
        let (_service, replica) = Service::start(me, model::schema(), store).unwrap();
        let keyring = Keyring::new(replica, Arc::new(SealingKeyPair::generate()));
        let author = Author::Server(me);
        assert!(ensure(&keyring, author).await.is_err(), "there is no data key");
        keyring.add_key(author).await.unwrap();
        let made = ensure(&keyring, author).await.unwrap();
        let again = ensure(&keyring, author).await.unwrap();
        assert_eq!(made.public_key(), again.public_key());
        let document = keyring.replica().get(HostKey::id()).unwrap();
        assert!(!format!("{document:?}").contains("PRIVATE"));
    }

    /// Opens a database, runs `work` on it and closes it.
    async fn with_database<T>(
        file: &Path,
        sealing: &Arc<SealingKeyPair>,
        work: impl AsyncFnOnce(&Keyring, Author) -> T,
    ) -> T {
        let me = ServerId(Uuid::now_v7());
        let store = Box::new(SqliteStore::open(file).unwrap());
        let (service, replica) = Service::start(me, model::schema(), store).unwrap();
        let keyring = Keyring::new(replica, Arc::clone(sealing));
        let done = work(&keyring, Author::Server(me)).await;
        service.stop().await;
        done
    }

    async fn import(keyring: &Keyring, from: &Path) {
        keyring.replica().import(Box::new(SqliteStore::open(from).unwrap())).await.unwrap();
    }

    /// However many partitions create a key, and in whatever order they reconnect, all servers
    /// choose the same one of these keys.
    #[tokio::test]
    async fn all_servers_choose_the_same_of_several_host_keys() {
        let dir = tempfile::tempdir().unwrap();
        let sealing = Arc::new(SealingKeyPair::generate());
        let file = |name: &str| dir.path().join(name);
        let first = file("first");
        with_database(&first, &sealing, async |keyring, author| {
            keyring.add_key(author).await.unwrap();
        })
        .await;
        for round in 0..8 {
            let parts: Vec<_> = (0..3).map(|n| file(&format!("part-{round}-{n}"))).collect();
            let mut created = Vec::new();
            for part in &parts {
                let key = with_database(part, &sealing, async |keyring, author| {
                    import(keyring, &first).await;
                    ensure(keyring, author).await.unwrap()
                });
                created.push(key.await.public_key().clone());
            }
            let mut chosen = Vec::new();
            for order in [[0, 1, 2], [2, 1, 0], [1, 2, 0]] {
                let whole = file(&format!("whole-{round}-{}", order[0]));
                let key = with_database(&whole, &sealing, async |keyring, author| {
                    for part in order {
                        import(keyring, &parts[part]).await;
                    }
                    // A server that starts now creates no other key.
                    ensure(keyring, author).await.unwrap()
                });
                chosen.push(key.await.public_key().clone());
            }
            assert!(chosen.iter().all(|key| *key == chosen[0]), "round {round}: {chosen:?}");
            assert!(created.contains(&chosen[0]), "round {round}: not one of the created keys");
        }
    }
}
