//! Tickets: a join token with the addresses at which it can be used.

use std::{fmt, str::FromStr};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};

use crate::{
    error::Error,
    id::ServerId,
    net::{join::JoinToken, known_peers::KnownPeer},
    wire::{self, MAX_UNAUTHENTICATED_FRAME},
};

/// Prefix of every ticket.
const PREFIX: &str = "member1.";

/// Lets one node join a cluster, or any number of them if it is [reusable](super::Node::invite_reusable). It is a secret: `Display` prints it, but `Debug` does not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    token: JoinToken,
    addresses: Vec<String>,
    /// Members with their keys, for a node that has a directory and knows none of them.
    #[serde(default)]
    members: Vec<KnownPeer>,
}

impl Ticket {
    pub(super) fn new(token: JoinToken, members: Vec<KnownPeer>) -> Self {
        Self { token, addresses: members.iter().map(|one| one.address.clone()).collect(), members }
    }

    /// Returns the id to pass to [`Node::remove`](super::Node::remove) to revoke the ticket. Unless the ticket is
    /// reusable, the new member will have it.
    pub fn id(&self) -> ServerId {
        ServerId(self.token.server().uuid())
    }

    /// Returns the addresses of the members that the new one will ask, in order.
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    pub(super) fn token(&self) -> &JoinToken {
        &self.token
    }

    pub(super) fn members(&self) -> &[KnownPeer] {
        &self.members
    }
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = wire::encode(self).map_err(|_| fmt::Error)?;
        write!(f, "{PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl FromStr for Ticket {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let encoded = text.trim().strip_prefix(PREFIX);
        let encoded = encoded.filter(|encoded| encoded.len() <= MAX_UNAUTHENTICATED_FRAME);
        let bytes = encoded.and_then(|encoded| BASE64_URL_SAFE_NO_PAD.decode(encoded).ok());
        bytes.and_then(|bytes| wire::decode(&bytes).ok()).ok_or(Error::InvalidTicket)
    }
}
