//! The ticket of observers: their key, and how they find and recognise the cluster.

use std::{fmt, str::FromStr};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};

use super::grant::ObserverGrant;
use crate::{
    id::Id,
    net::identity::Secret,
    wire::{self, MAX_UNAUTHENTICATED_FRAME},
};

const PREFIX: &str = "knot-observer1.";

/// Lets its holders observe some kinds of a cluster, until it is revoked. It is a secret.
///
/// Any number of observers can share a ticket. They are then revoked together.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObserverTicket {
    /// The fingerprint of the cluster CA.
    pub(crate) authority: [u8; 32],
    pub(crate) grant: Id<ObserverGrant>,
    /// The seed of the observer's key.
    pub(crate) secret: Secret,
    /// Addresses of members, as `HOST:PORT`.
    pub(crate) addresses: Vec<String>,
}

impl ObserverTicket {
    /// Returns the id of the ticket's grant, by which a member revokes the ticket.
    pub fn grant(&self) -> Id<ObserverGrant> {
        self.grant
    }
}

/// The string is not a valid ticket for an observer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid ticket for an observer; create one with `invite_observer` on any member")]
pub struct ParseObserverTicketError;

impl fmt::Display for ObserverTicket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = wire::encode(self).map_err(|_| fmt::Error)?;
        write!(f, "{PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl fmt::Debug for ObserverTicket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ObserverTicket({})", self.grant)
    }
}

impl FromStr for ObserverTicket {
    type Err = ParseObserverTicketError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let encoded = text.trim().strip_prefix(PREFIX);
        let encoded = encoded.filter(|encoded| encoded.len() <= MAX_UNAUTHENTICATED_FRAME);
        let bytes = encoded.and_then(|encoded| BASE64_URL_SAFE_NO_PAD.decode(encoded).ok());
        let ticket = bytes.and_then(|bytes| wire::decode::<Self>(&bytes).ok());
        ticket.filter(|ticket| !ticket.addresses.is_empty()).ok_or(ParseObserverTicketError)
    }
}
