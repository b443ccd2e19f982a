//! Deprecated names: those of release `0fe145f`.
//!
//! Each module here is re-exported, hidden, by the module with the same name. New code needs none of
//! this. `docs/src/upgrading.md` lists what Rust cannot alias.
//!
//! Traits, and structs whose name is also a constructor, are re-exported: a type alias would not do.

pub(crate) mod model;
#[cfg(feature = "net")]
pub(crate) mod net;
pub(crate) mod replica;
#[cfg(feature = "sim")]
pub(crate) mod sim;

use knot_protocol::old_names;

impl crate::id::ChangeHash {
    old_names! { "TOMBSTONE" pub const DEAD: Self = Self::TOMBSTONE; }
}

impl<E> crate::id::Id<E> {
    old_names! {
        "from_natural_key" pub fn of_key(parts: &[&[u8]]) -> Self {
            Self::from_natural_key(parts)
        }
    }
}

pub(crate) mod doc {
    use super::old_names;
    pub use crate::doc::LayersNotLoaded as AtRest;
    use crate::{doc::history::History, id::ChangeHash};

    old_names! {
        "LayerPolicy" pub type Layering = crate::doc::LayerPolicy;
        "schema::Conflict" pub type Conflict = crate::schema::Conflict;
        "schema::View" pub type View = crate::schema::View;
        "schema::ConflictingValue" pub type Contender = crate::schema::ConflictingValue;
        "validate" pub mod wall {
            pub use crate::doc::validate::{
                InvalidChange as Malformed, MAX_CHANGE, MAX_DEPS, MAX_MESSAGE, MAX_OPERATIONS,
                ValidChange as Checked, change as inspect,
            };
        }
    }

    impl History {
        old_names! {
            "find_by_prefix" pub fn starting(&self, digits: &str) -> Vec<ChangeHash> {
                self.find_by_prefix(digits)
            }
        }
    }
}

#[cfg(feature = "net")]
pub(crate) mod join {
    super::old_names! { "ServerInfo" pub type Newcomer = crate::net::join::ServerInfo; }
}

pub(crate) mod membership {
    use std::collections::BTreeSet;

    use super::old_names;
    use crate::{
        id::ServerId,
        membership::{Input, Rejected},
    };

    old_names! { "Rejected" pub type Refused = Rejected; }

    impl Input {
        old_names! {
            "Members" pub fn Belong(members: BTreeSet<ServerId>) -> Self { Self::Members(members) }
        }
    }

    impl Rejected {
        old_names! {
            "NotAMember" pub fn Stranger(server: ServerId) -> Self { Self::NotAMember(server) }
            "SelfProbe" pub const Circle: Self = Self::SelfProbe;
        }
    }
}

pub(crate) mod names {
    use super::old_names;
    use crate::names::{LookupError, MAX_NAME_LEN, Purpose, Status};

    old_names! {
        "LookupError" pub type Unclear = LookupError;
        "Purpose" pub type For = Purpose;
        "Status" pub type Life = Status;
        "MAX_NAME_LEN" pub const LONGEST: usize = MAX_NAME_LEN;
    }

    impl LookupError {
        old_names! { "NotFound" pub fn Nobody(name: String) -> Self { Self::NotFound(name) } }
    }

    impl Status {
        old_names! {
            "Live" pub const Living: Self = Self::Live;
            "RecentlyDeleted" pub const Dead: Self = Self::RecentlyDeleted;
        }
    }
}

#[cfg(feature = "sim")]
pub(crate) mod quic {
    super::old_names! {
        "NetworkConditions" pub type Weather = crate::sim::quic::NetworkConditions;
    }
}

pub(crate) mod schema {
    use super::old_names;
    pub use crate::schema::MapKey as Key;
    use crate::schema::{Edit, Entity, Map, MergeRule};

    old_names! { "MergeRule" pub type Rule = MergeRule; }

    impl<E: Entity> Edit<'_, E> {
        old_names! {
            "remove_entry" pub fn take<K: Key, T>(&mut self, map: Map<E, K, T>, key: &K) {
                self.remove_entry(map, key);
            }
        }
    }
}

pub(crate) mod secrets {
    use super::old_names;
    pub use crate::secrets::ParseSealedError as NotSealed;
    use crate::{
        clock::Timestamp,
        id::{Author, DocId, Id, ServerId},
        model::SessionKey,
        replica::{CausalityToken, EditError},
        secrets::{Keyring, Plaintext, SecretLocation, SessionKeys, SigningKey, WrapError},
    };

    old_names! {
        "Plaintext" pub type Plain = Plaintext;
        "SecretLocation" pub type Place<'a> = SecretLocation<'a>;
        "Replica::changes_by_server" pub fn changes_by<T>(
            server: ServerId,
            changes: impl IntoIterator<Item = (DocId, Option<Author>, Timestamp, T)>,
        ) -> Vec<(DocId, Timestamp, T)> {
            let own = changes.into_iter().filter(|change| change.1 == Some(Author::Server(server)));
            let mut own: Vec<_> = own.map(|(doc, _, time, what)| (doc, time, what)).collect();
            own.sort_by_key(|(_, time, _)| std::cmp::Reverse(*time));
            own
        }
    }

    impl Keyring {
        old_names! {
            "wrap_for_members"
            pub async fn share(&self, author: Author) -> Result<CausalityToken, EditError> {
                self.wrap_for_members(author).await
            }
        }
    }

    impl SessionKeys {
        old_names! {
            "get" pub fn living(&self, id: Id<SessionKey>) -> Option<SigningKey> { self.get(id) }
            "delete_all" pub async fn replace_all(&self, author: Author) -> Result<usize, EditError> {
                self.delete_all(author).await
            }
        }
    }

    impl WrapError {
        old_names! { "WrongKey" pub const NotOurs: Self = Self::WrongKey; }
    }
}

pub(crate) mod store {
    super::old_names! {
        "DeletedDocument" pub type Remains = crate::store::DeletedDocument;
        "record::Tombstone" pub type Grave = crate::record::Tombstone;
    }
}

pub(crate) mod sync {
    use super::old_names;
    use crate::{
        id::ServerId,
        sync::{AntiEntropy, DocHeads, Input, Message, Output, Updates},
    };

    old_names! {
        "AntiEntropy" pub type Engine = AntiEntropy;
        "DocHeads" pub type Heads = DocHeads;
        "Updates" pub type Answer = Updates;
        "tombstone_digest" pub fn dead_digest() -> [u8; 32] { crate::sync::tombstone_digest() }
    }

    impl AntiEntropy {
        old_names! {
            "announce_root" pub fn ask(&mut self, peer: ServerId) -> Option<Output> {
                self.announce_root(peer)
            }
        }
    }

    impl Input {
        old_names! { "Updates" pub fn News(peer: ServerId) -> Self { Self::Updates(peer) } }
    }

    impl Message {
        old_names! {
            "Ack" pub fn Held(heads: Vec<DocHeads>) -> Self { Self::Ack(heads) }
            "AckRequest" pub fn AskHeld(heads: Vec<DocHeads>) -> Self { Self::AckRequest(heads) }
            "Updates" pub fn News(updates: Updates) -> Self { Self::Updates(updates) }
        }
    }
}

pub(crate) mod plumtree {
    use std::time::Duration;

    use super::old_names;
    use crate::{
        id::ServerId,
        sync::plumtree::{Output, Plumtree, UpdateId},
    };

    old_names! { "UpdateId" pub type NewsId = UpdateId; }

    impl Plumtree {
        old_names! {
            "is_known" pub fn knows(&self, id: &UpdateId) -> bool { self.is_known(id) }
            "originated" pub fn began(&mut self, now: Duration, ids: &[UpdateId]) -> Vec<ServerId> {
                self.originated(now, ids)
            }
            "received"
            pub fn came(&mut self, now: Duration, from: ServerId, ids: &[UpdateId]) -> Vec<ServerId> {
                self.received(now, from, ids)
            }
            "received_duplicate"
            pub fn came_again(&mut self, now: Duration, from: ServerId, count: u64) -> Vec<Output> {
                self.received_duplicate(now, from, count)
            }
        }
    }
}
