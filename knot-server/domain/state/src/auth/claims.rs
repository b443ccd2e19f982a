//! The claims of an API token: its scopes and its expiry, under its signature. With them, a server
//! can check a token whose document is on the other side of a partition.

use std::collections::BTreeSet;

use knot_core::clock::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Fields, roles::ALL_SCOPES};

/// The scope for each bit, from the lowest. Tokens contain these bits, so only append to the list.
const SCOPES: [&str; 14] = [
    ALL_SCOPES,
    "own-spaces",
    "see-spaces",
    "run-spaces",
    "change-spaces",
    "enter-spaces",
    "templates",
    "variables",
    "servers",
    "backups",
    "host-policy",
    "users",
    "activity",
    "account",
];
/// The encoded expiry of a token that has none.
const NEVER: Timestamp = Timestamp(i64::MAX);

/// What an API token says about itself. Its document says the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    scopes: u32,
    pub(super) expires: Option<Timestamp>,
}

impl Claims {
    pub(super) fn new(scopes: &BTreeSet<String>, expires: Option<Timestamp>) -> Self {
        let bits = SCOPES.iter().zip(0..).filter(|(scope, _)| scopes.contains(**scope));
        Self { scopes: bits.fold(0, |bits, (_, bit): (_, u32)| bits | 1 << bit), expires }
    }

    /// Returns the scopes that this version knows.
    pub(super) fn scopes(self) -> BTreeSet<String> {
        let set = SCOPES.iter().zip(0_u32..).filter(|(_, bit)| self.scopes & (1 << bit) != 0);
        set.map(|(scope, _)| (*scope).to_owned()).collect()
    }

    pub(super) fn to_bytes(self) -> Vec<u8> {
        [&self.scopes.to_be_bytes()[..], &self.expires.unwrap_or(NEVER).0.to_be_bytes()].concat()
    }

    pub(super) fn decode(fields: &mut Fields<'_>) -> Option<Self> {
        let scopes = u32::from_be_bytes(fields.take()?);
        Some(Self { scopes, expires: Some(fields.time()?).filter(|at| *at != NEVER) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::roles::Permission;

    #[test]
    fn every_scope_can_be_claimed() {
        let names = Permission::ALL.iter().map(|permission| permission.as_str());
        for (name, expires) in names.chain([ALL_SCOPES]).zip([None, Some(Timestamp(7))].repeat(16))
        {
            let scopes = [name.to_owned()].into();
            let claims = Claims::decode(&mut Fields(&Claims::new(&scopes, expires).to_bytes()));
            assert_eq!(
                claims.map(|claims| (claims.scopes(), claims.expires)),
                Some((scopes, expires))
            );
        }
    }
}
