//! Continuing a cluster with a single server, after the other members were lost or after they and
//! this server have removed each other.

use std::sync::Arc;

use uuid::Uuid;

use super::{
    identity::{self, Identity},
    join::ServerInfo,
    keys::KeyPair,
};
use crate::{
    id::{Author, Id, ServerId},
    model::Server,
    replica::{Batch, EditError, Replica},
    secrets::Keyring,
};

/// The server could not take over. No document was written. The next attempt starts from
/// scratch, with another server id.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A key could not be generated.
    #[error(transparent)]
    Identity(#[from] identity::Error),
    /// A key could not be generated.
    #[error(transparent)]
    Key(#[from] super::keys::Error),
    /// A document could not be written.
    #[error(transparent)]
    Edit(#[from] EditError),
}

/// Returns the identity with which the server continues. It has a new id and key. The cluster, its
/// CA and the sealing key stay the same, so the server can still read all secrets. Writes nothing.
///
/// # Errors
/// A key could not be generated.
pub fn successor(old: Identity) -> Result<Identity, Error> {
    Ok(Identity {
        server: ServerId(Uuid::now_v7()),
        key: Arc::new(KeyPair::generate()?),
        next: None,
        ..old
    })
}

/// Makes the server a member again, under its [`successor`] identity.
///
/// Creates the new `Server` document, deletes the one of `old`, and adds a data key that no lost
/// server knows. `replica` must have been opened with the new identity. Other members are not
/// removed: they can return, or the operator removes them.
///
/// # Errors
/// A document could not be written.
pub async fn take_over(
    replica: &Replica,
    new: &Identity,
    old: ServerId,
    server_info: ServerInfo,
) -> Result<(), Error> {
    let mut batch = Batch::new(Author::Server(new.server));
    let (key, sealing) = (new.key.public(), new.sealing.public());
    batch.put(Id::<Server>::from_uuid(new.server.0), move |server| {
        server.set(Server::name, server_info.name);
        server.set(Server::zone, server_info.zone);
        server.set(Server::key, Some(key));
        server.put(Server::sealing, &key, sealing);
        server.set(Server::quic, server_info.quic);
        server.set(Server::http, server_info.http);
        Ok(())
    });
    let old = Id::<Server>::from_uuid(old.0);
    if replica.get(old).is_some() {
        batch.delete(old);
    }
    Keyring::new(replica.clone(), Arc::clone(&new.sealing)).add_key_to(&mut batch, Some(old))?;
    replica.commit(batch).await?;
    Ok(())
}
