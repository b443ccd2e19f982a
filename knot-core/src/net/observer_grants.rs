//! Inviting observers, and changing or revoking what they may read.

use std::{collections::BTreeSet, pin::Pin};

use super::{
    handle::Net,
    identity::Secret,
    keys::KeyPair,
    observers::{GrantError, ObserverGrant, ObserverTicket},
    tls,
};
use crate::{
    id::{Author, Id, Kind},
    live::{self, LiveValue},
    model::Server,
    replica::{Committed, Doc, Replica},
    schema::Entity,
};

/// Maximum number of addresses in a ticket. An observer learns the others from the first member.
const MAX_TICKET_ADDRESSES: usize = 8;

impl Net {
    /// Begins an invitation for [observers](crate::observer). Name its types with
    /// [`of`](ObserverInvitation::of), and await it for the ticket.
    pub fn invite_observer(&self) -> ObserverInvitation {
        ObserverInvitation {
            net: self.clone(),
            name: String::new(),
            kinds: BTreeSet::new(),
            live: BTreeSet::new(),
        }
    }

    /// Returns the grants of the cluster's observers.
    pub fn observers(&self) -> ObserverGrants {
        ObserverGrants { net: self.clone() }
    }
}

/// An invitation for observers. Await it to create the grant, and to get its [`ObserverTicket`].
#[derive(Debug)]
#[must_use = "an invitation does nothing until it is awaited"]
pub struct ObserverInvitation {
    net: Net,
    name: String,
    kinds: BTreeSet<Kind>,
    live: BTreeSet<String>,
}

impl ObserverInvitation {
    /// Lets the observers read all documents of a type, with all fields and records.
    pub fn of<E: Entity>(mut self) -> Self {
        self.kinds.insert(E::KIND);
        self
    }

    /// Lets the observers read all live entries of a type.
    pub fn of_live<T: LiveValue>(mut self) -> Self {
        self.live.insert(live_element::<T>());
        self
    }

    /// Names the grant, so that you can find it in [`ObserverGrants::list`].
    pub fn named(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    async fn create(self) -> Result<ObserverTicket, GrantError> {
        let Self { net, name, kinds, live } = self;
        let (shared, replica) = (&net.shared, &net.shared.replica);
        if kinds.is_empty() && live.is_empty() {
            return Err(GrantError::Empty);
        }
        if !replica.schema().knows(ObserverGrant::KIND) {
            return Err(GrantError::Undeclared(ObserverGrant::KIND));
        }
        kinds.iter().try_for_each(|kind| ObserverGrant::check_kind(replica, *kind))?;
        let addresses = addresses(replica);
        if addresses.is_empty() {
            return Err(GrantError::NoAddress);
        }
        let secret = Secret(rand::random());
        let key = KeyPair::from_seed(&secret.0)?.public();
        let created = replica.create::<ObserverGrant, _>(author(replica), move |grant| {
            grant.set(ObserverGrant::name, name);
            grant.insert(ObserverGrant::keys, &key);
            kinds.iter().for_each(|kind| grant.insert(ObserverGrant::kinds, &kind.to_string()));
            live.iter().for_each(|element| grant.insert(ObserverGrant::kinds, element));
            Ok(())
        });
        let grant = created.await?.id;
        shared.key_registry.follow(replica, grant.into());
        let authority = tls::fingerprint(shared.identity.authority.certificate());
        Ok(ObserverTicket { authority, grant, secret, addresses })
    }
}

impl IntoFuture for ObserverInvitation {
    type Output = Result<ObserverTicket, GrantError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.create())
    }
}

/// The grants of a cluster's observers. Each member applies a change as soon as it learns of it.
#[derive(Clone, Debug)]
pub struct ObserverGrants {
    net: Net,
}

impl ObserverGrants {
    /// Returns all grants, oldest first.
    pub fn list(&self) -> Vec<Doc<ObserverGrant>> {
        self.replica().list()
    }

    /// Returns the number of observers that are connected to this server.
    pub fn connected(&self) -> usize {
        self.net.shared.observers.connected()
    }

    /// Revokes a ticket permanently, and disconnects its observers. They keep what they have read.
    ///
    /// # Errors
    /// This server does not hold the grant, or cannot commit.
    pub async fn revoke(
        &self,
        grant: Id<ObserverGrant>,
    ) -> Result<Committed<ObserverGrant>, GrantError> {
        Ok(self.replica().delete(grant, author(self.replica())).await?)
    }

    /// Adds a type to a grant.
    ///
    /// # Errors
    /// The type is not declared here or contains credentials, this server does not hold the grant,
    /// or it cannot commit.
    pub async fn grant<E: Entity>(
        &self,
        grant: Id<ObserverGrant>,
    ) -> Result<Committed<ObserverGrant>, GrantError> {
        ObserverGrant::check_kind(self.replica(), E::KIND)?;
        let edit = self.replica().edit(grant, author(self.replica()), |grant| {
            grant.insert(ObserverGrant::kinds, &E::KIND.to_string());
            Ok(())
        });
        Ok(edit.await?)
    }

    /// Removes a type from a grant, and disconnects the observers that read it. A withdrawal beats a
    /// concurrent [`grant`](Self::grant).
    ///
    /// # Errors
    /// This server does not hold the grant, or cannot commit.
    pub async fn withdraw<E: Entity>(
        &self,
        grant: Id<ObserverGrant>,
    ) -> Result<Committed<ObserverGrant>, GrantError> {
        let edit = self.replica().edit(grant, author(self.replica()), |grant| {
            grant.revoke(ObserverGrant::kinds, &E::KIND.to_string());
            Ok(())
        });
        Ok(edit.await?)
    }

    /// Like [`grant`](Self::grant), for live entries.
    ///
    /// # Errors
    /// This server does not hold the grant, or cannot commit.
    pub async fn grant_live<T: LiveValue>(
        &self,
        grant: Id<ObserverGrant>,
    ) -> Result<Committed<ObserverGrant>, GrantError> {
        let element = live_element::<T>();
        let edit = self.replica().edit(grant, author(self.replica()), move |grant| {
            grant.insert(ObserverGrant::kinds, &element);
            Ok(())
        });
        Ok(edit.await?)
    }

    /// Like [`withdraw`](Self::withdraw), for live entries.
    ///
    /// # Errors
    /// This server does not hold the grant, or cannot commit.
    pub async fn withdraw_live<T: LiveValue>(
        &self,
        grant: Id<ObserverGrant>,
    ) -> Result<Committed<ObserverGrant>, GrantError> {
        let element = live_element::<T>();
        let edit = self.replica().edit(grant, author(self.replica()), move |grant| {
            grant.revoke(ObserverGrant::kinds, &element);
            Ok(())
        });
        Ok(edit.await?)
    }

    fn replica(&self) -> &Replica {
        &self.net.shared.replica
    }
}

fn live_element<T: LiveValue>() -> String {
    ObserverGrant::live_element(live::kind::<T>())
}

fn author(replica: &Replica) -> Author {
    Author::Server(replica.me())
}

/// Returns the addresses for a ticket, this server's first.
fn addresses(replica: &Replica) -> Vec<String> {
    let mut servers = replica.list::<Server>();
    servers.retain(|server| server.key.is_some() && !server.quic.is_empty());
    servers.sort_by_key(|server| server.id().uuid() != replica.me().0);
    servers.iter().take(MAX_TICKET_ADDRESSES).map(|server| server.quic.clone()).collect()
}
