//! The SSH keys and passkeys of a user, with their scopes and expiry.

use std::{collections::BTreeSet, fmt, str::FromStr};

use super::{Basis, Token};
use crate::{clock::Timestamp, id::Id, schema::by_text};

/// The limits of an SSH key or a passkey. The default has none.
///
/// Documents store them in front of the key. So a version that would ignore them cannot read the key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restriction {
    /// The names of the permissions for which the key may be used; `None` for all.
    pub scopes: Option<BTreeSet<String>>,
    /// When the key expires; `None` for never.
    pub expires: Option<Timestamp>,
    /// The API token whose deletion ends the key too.
    pub token: Option<Id<Token>>,
}

impl Restriction {
    /// Returns whether the key has expired.
    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|at| at <= now)
    }

    /// Parses the output of `Display` at the start of a string, and returns the rest too.
    fn split_off(mut text: &str) -> Result<(Self, &str), ()> {
        let mut take = |name: &str| {
            let (value, rest) = text.strip_prefix(name)?.split_once(' ')?;
            text = rest;
            Some(value)
        };
        let scopes = take("scopes=").map(|list| list.split(',').map(str::to_owned).collect());
        let expires = take("expires=").map(str::parse).transpose().map_err(drop)?.map(Timestamp);
        let token = take("token=").map(str::parse).transpose().map_err(drop)?;
        Ok((Self { scopes, expires, token }, text))
    }
}

impl fmt::Display for Restriction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(scopes) = &self.scopes {
            write!(f, "scopes={} ", Vec::from_iter(scopes.clone()).join(","))?;
        }
        if let Some(at) = self.expires {
            write!(f, "expires={} ", at.0)?;
        }
        self.token.map_or(Ok(()), |token| write!(f, "token={token} "))
    }
}

/// An SSH key of a user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserKey {
    /// The basis that the key was added under.
    pub basis: Basis,
    /// Whether the user had signed in with a second factor when adding the key.
    pub second_factor: bool,
    /// The key in the format of `authorized_keys`, with its label as the comment.
    pub line: String,
    /// The scopes and the expiry.
    pub restriction: Restriction,
}

impl UserKey {
    /// Precedes the line of a key with `second_factor`. No key type has this name.
    const SECOND_FACTOR: &str = "second-factor ";
}

impl fmt::Display for UserKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let second_factor = if self.second_factor { Self::SECOND_FACTOR } else { "" };
        write!(f, "{}{} {second_factor}{}", self.restriction, self.basis, self.line)
    }
}

impl FromStr for UserKey {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (restriction, text) = Restriction::split_off(text)?;
        let (basis, line) = text.split_once(' ').ok_or(())?;
        let strong = line.strip_prefix(Self::SECOND_FACTOR);
        Ok(Self {
            basis: basis.parse()?,
            second_factor: strong.is_some(),
            line: strong.unwrap_or(line).to_owned(),
            restriction,
        })
    }
}

by_text!([] UserKey);

/// A passkey of a user: the public key of an authenticator, such as a phone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Passkey {
    /// The basis that the passkey was added under.
    pub basis: Basis,
    /// When the user added it.
    pub created: Timestamp,
    /// The public key and the authenticator's properties, as JSON.
    pub credential: String,
    /// The user's name for it.
    pub label: String,
    /// The scopes and the expiry.
    pub restriction: Restriction,
}

impl fmt::Display for Passkey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Neither a basis, nor a number, nor compact JSON contains a line break.
        let Self { basis, created, credential, label, restriction } = self;
        write!(f, "{restriction}{basis}\n{}\n{credential}\n{label}", created.0)
    }
}

impl FromStr for Passkey {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (restriction, text) = Restriction::split_off(text)?;
        let mut lines = text.splitn(4, '\n');
        let mut line = || lines.next().ok_or(());
        Ok(Self {
            basis: line()?.parse()?,
            created: Timestamp(line()?.parse().map_err(|_| ())?),
            credential: line()?.to_owned(),
            label: line()?.to_owned(),
            restriction,
        })
    }
}

by_text!([] Passkey);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_round_trip_with_their_restrictions() {
        let basis = Basis::of(&["a".to_owned()].into());
        for scopes in [None, Some(["account".to_owned(), "own-spaces".to_owned()].into())] {
            let (time, id) = (Timestamp(1_800_000_000_000), Id::from_uuid(uuid::Uuid::max()));
            for (expires, token) in
                [(None, None), (Some(time), None), (None, Some(id)), (Some(time), Some(id))]
            {
                let restriction = Restriction { scopes: scopes.clone(), expires, token };
                let passkey = Passkey {
                    basis,
                    created: Timestamp(1_700_000_000_000),
                    credential: r#"{"cred":"AA"}"#.to_owned(),
                    label: "Anna's phone\n2".to_owned(),
                    restriction: restriction.clone(),
                };
                assert_eq!(passkey.to_string().parse(), Ok(passkey));
                let line = "ssh-ed25519 AAAA scopes=all x".to_owned();
                let key = UserKey { basis, second_factor: true, line, restriction };
                assert_eq!(key.to_string().parse(), Ok(key));
            }
        }
        assert_eq!("".parse::<Passkey>(), Err(()));
    }
}
