//! The keys that this server presents to its peers: the current one and, during a rotation, the
//! next one. A peer gets the next key only after it has confirmed that it accepts it.
//!
//! Incoming connections get the next key once all peers have confirmed it. Confirmations are not
//! stored, so peers confirm again after a restart. If an agent connects to only one server, and is
//! offline during its whole rotation, the space must be restarted.
//!
//! In a server's document, a join writes the register `key`, in which one key wins. Later keys are
//! in a map, each with the `key` of the server that added it, so those of a losing server do not
//! count. Keys that are no longer presented are in `retired`, which only grows.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::{Mutex, MutexGuard};
use rustls::pki_types::CertificateDer;

use super::{
    identity::{self, Identity},
    keys::{KeyFingerprint, KeyPair},
};
use crate::id::ServerId;

/// Key pair with its certificate chain.
#[derive(Clone, Debug)]
pub(super) struct Credentials {
    pub(super) key: Arc<KeyPair>,
    pub(super) chain: Vec<CertificateDer<'static>>,
}

impl Credentials {
    fn new(identity: &Identity, key: &Arc<KeyPair>) -> Result<Self, identity::Error> {
        Ok(Self { key: Arc::clone(key), chain: identity.chain(key)? })
    }
}

#[derive(Debug)]
struct State {
    current: Credentials,
    next: Option<Credentials>,
    /// Peers that have confirmed that they accept `next`.
    confirmed_by: BTreeSet<ServerId>,
    /// Key that is presented to peers that dial this server.
    presented: KeyFingerprint,
}

/// Keys of this server. Confirmations are kept in memory only; after a restart, peers confirm
/// again.
#[derive(Debug)]
pub(super) struct OwnKeys(Mutex<State>);

impl OwnKeys {
    pub(super) fn new(identity: &Identity) -> Result<Self, identity::Error> {
        let current = Credentials::new(identity, &identity.key)?;
        let next = identity.next.as_ref().map(|key| Credentials::new(identity, key)).transpose()?;
        let presented = identity.key.public();
        Ok(Self(Mutex::new(State { current, next, confirmed_by: BTreeSet::new(), presented })))
    }

    /// Reloads the keys after a rotation has begun or finished.
    pub(super) fn reload(&self, identity: &Identity) -> Result<(), identity::Error> {
        let reloaded = Self::new(identity)?;
        let reloaded = reloaded.0.into_inner();
        let mut state = self.lock();
        *state = State { presented: state.presented, ..reloaded };
        Ok(())
    }

    /// Returns the credentials to present to this peer.
    pub(super) fn for_peer(&self, peer: ServerId) -> Credentials {
        let state = self.lock();
        match &state.next {
            Some(next) if state.confirmed_by.contains(&peer) => next.clone(),
            _ => state.current.clone(),
        }
    }

    /// Chooses the credentials to present to peers that dial this server, which have not identified
    /// themselves yet. Returns `None` if they have not changed.
    pub(super) fn update_presented(
        &self,
        peers: &BTreeMap<ServerId, String>,
    ) -> Option<Credentials> {
        let mut state = self.lock();
        let chosen = match &state.next {
            Some(next) if peers.keys().all(|peer| state.confirmed_by.contains(peer)) => {
                next.clone()
            }
            _ => state.current.clone(),
        };
        let before = std::mem::replace(&mut state.presented, chosen.key.public());
        (before != state.presented).then_some(chosen)
    }

    /// Returns the next key during a rotation.
    pub(super) fn next(&self) -> Option<KeyFingerprint> {
        self.lock().next.as_ref().map(|next| next.key.public())
    }

    /// Returns the current key: during a rotation, the old one.
    pub(super) fn current(&self) -> KeyFingerprint {
        self.lock().current.key.public()
    }

    /// Records which of this server's keys a peer accepts. Returns whether the peer confirms the
    /// next key for the first time.
    pub(super) fn record_accepted(&self, peer: ServerId, accepts: &[KeyFingerprint]) -> bool {
        let mut state = self.lock();
        let accepted = state.next.as_ref().is_some_and(|next| accepts.contains(&next.key.public()));
        if accepted {
            return state.confirmed_by.insert(peer);
        }
        // The peer may have been restored from an older backup.
        state.confirmed_by.remove(&peer);
        false
    }

    /// Returns whether a peer has confirmed that it accepts the next key.
    pub(super) fn has_confirmed(&self, peer: ServerId) -> bool {
        self.lock().confirmed_by.contains(&peer)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn the_old_key_is_presented_until_a_peer_confirms_the_new_one() {
        let mut identity = Identity::generate().unwrap();
        let next = Arc::new(KeyPair::generate().unwrap());
        identity.next = Some(Arc::clone(&next));
        let (old, new) = (identity.key.public(), next.public());
        let keys = OwnKeys::new(&identity).unwrap();
        let [a, b] = [1, 2].map(|n| ServerId(Uuid::from_u128(n)));
        let peers = [(a, String::new()), (b, String::new())].into();
        let now = |keys: &OwnKeys| {
            keys.update_presented(&peers);
            let presented = keys.lock().presented;
            [keys.for_peer(a).key.public(), keys.for_peer(b).key.public(), presented]
        };
        assert_eq!(now(&keys), [old, old, old]);
        assert!(!keys.record_accepted(a, &[old]));
        assert!(keys.record_accepted(a, &[old, new]));
        assert_eq!(now(&keys), [new, old, old]);
        assert!(keys.record_accepted(b, &[new]));
        assert_eq!(now(&keys), [new, new, new]);
        // `b` was restored from a backup.
        keys.record_accepted(b, &[old]);
        assert_eq!(now(&keys), [new, old, old]);
    }
}
