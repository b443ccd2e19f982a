//! Users and their credentials.
//!
//! Servers accept edits without asking each other, so these documents follow two rules:
//!
//! - **Stops are marks.** Disabling a user adds a random mark, and enabling removes only the marks
//!   that the server holds. So a concurrent disabling stays in force.
//! - **A credential names the resets that it was created under**, as a [`Basis`]. With any other
//!   basis it is void. So a reset also ends what a thief adds in another partition.

mod keys;

use std::{collections::BTreeSet, fmt, str::FromStr};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

pub use self::keys::{Passkey, Restriction, UserKey};
use super::{
    Provider, Secret, Template,
    limits::{Amount, Resource},
};
use crate::{
    clock::Timestamp,
    id::Id,
    schema::{Edit, by_text},
    sealing::Sealed,
};

crate::entity! {
    /// A user account.
    pub struct User("user", 13) {
        /// The name for signing in.
        name: Field<String>,
        /// The identity provider that the account belongs to; `None` if admins manage it.
        provider: Field<Option<Id<Provider>>>,
        /// The id of the user at the identity provider.
        external_id: Field<String>,
        /// The name of the user at the identity provider, often an email address.
        external_name: Field<String>,
        /// SCIM attributes that knot only returns to the identity provider, such as `givenName`.
        external_details: Map<String, String>,
        /// Whether the identity provider last wrote the user without SCIM's attribute `active`.
        /// Responses must then leave it out too.
        active_omitted: Field<bool>,
        /// The full name, for display.
        display_name: Field<String>,
        /// The email address. knot identifies no user by it.
        email: Field<String>,
        /// Why the user may not use the cluster, by mark. Without a mark, the user may.
        disabled: Map<String, String> [RemovalWins],
        /// The roles of the user: built-in ones by name, others by the id of their [`Role`](super::Role).
        roles: Set<String> [RemovalWins],
        /// A mark for each reset of the credentials. Marks are never removed.
        resets: Set<String>,
        /// A mark for each time that all sessions were ended. Marks are never removed.
        sign_outs: Set<String>,
        /// The argon2id hash of the password in PHC format, by the basis that it was set under.
        passwords: Map<Basis, String>,
        /// The SSH keys that the user signs in with, by fingerprint (`SHA256:` and base64).
        keys: Map<String, UserKey> [RemovalWins],
        /// The passkeys that the user signs in with, by the id that the authenticator gave them
        /// (base64url).
        passkeys: Map<String, Passkey> [RemovalWins],
        /// The secret of the user's authenticator app, by the basis that it was set up under. It is
        /// sealed for the field `totp`, without the basis, so that a reset can copy it.
        totp: Map<Basis, Sealed> [RemovalWins],
        /// The hashes of unused recovery codes, each with the basis that it was created under.
        recovery_codes: Map<String, Basis> [RemovalWins],
        /// Signed-out sessions by id, each with its expiry time. Entries are removed long after
        /// that, since the clocks of other servers may be behind.
        ended_sessions: Map<String, Timestamp>,
        /// The time zone for spaces and schedules, by its IANA name; empty for UTC.
        time_zone: Field<String>,
        /// The user's own limits. They replace those of the user's groups.
        limits: Map<Resource, Amount>,
        /// The author's name in commits; empty for the default of [`User::author_name`].
        git_name: Field<String>,
        /// The author's address in commits; empty for the default of [`User::author_email`].
        git_email: Field<String>,
        /// The address of the repository with the user's dotfiles; empty for none. After a takeover,
        /// only [`User::valid_dotfiles`] counts.
        dotfiles: Field<String>,
        /// The marks of those `resets` that an admin has made, because a thief may have the account.
        takeovers: Set<String>,
        /// The address of the dotfiles, by the basis of the `takeovers` under which it was set.
        dotfiles_after: Map<Basis, String>,
        /// Whether the provider has left out the user's groups at the last sign-in, as too many.
        groups_unknown: Field<bool>,
        /// When the identity provider last signed the user in, to within a day; zero if that is unknown.
        provider_sign_in: Field<Timestamp> [LargestWins],
    }
}

impl User {
    /// Returns the name in the user's commits: by default the full name, or else that for signing in.
    pub fn author_name(&self) -> String {
        let names = [&self.git_name, &self.display_name];
        names.into_iter().find(|name| !name.trim().is_empty()).unwrap_or(&self.name).clone()
    }

    /// Returns the address in the user's commits. A user without any gets one that reaches nobody.
    pub fn author_email(&self) -> String {
        let known = [&self.git_email, &self.email].into_iter().find(|one| !one.trim().is_empty());
        known.cloned().unwrap_or_else(|| format!("{}@knot.invalid", self.name))
    }

    /// Returns how often an admin has taken the account back from a possible thief.
    pub fn takeover_count(&self) -> u64 {
        self.takeovers.len() as u64
    }

    /// Returns the address of the user's dotfiles, unless it was set before the last takeover.
    pub fn valid_dotfiles(&self) -> Option<&str> {
        let url = match self.takeovers.is_empty() {
            true => &self.dotfiles,
            false => self.dotfiles_after.get(&Basis::of(&self.takeovers))?,
        };
        Some(url.as_str()).filter(|url| !url.is_empty())
    }

    /// Sets the address of a user's dotfiles; empty for none.
    pub fn set_dotfiles(edit: &mut Edit<'_, Self>, url: String) {
        if !edit.takeovers.is_empty() {
            edit.put(Self::dotfiles_after, &Basis::of(&edit.takeovers), url.clone());
        }
        edit.set(Self::dotfiles, url);
    }

    /// Returns the basis that valid credentials of the user have.
    pub fn basis(&self) -> Basis {
        Basis::of(&self.resets)
    }

    /// Returns the basis that valid sign-in sessions of the user have. Resets end them too.
    pub fn session_basis(&self) -> Basis {
        Basis::of(&self.resets.union(&self.sign_outs).cloned().collect())
    }

    /// Returns the hash of the user's password; `None` if the user has none.
    pub fn password(&self) -> Option<&str> {
        self.passwords.get(&self.basis()).map(String::as_str).filter(|hash| !hash.is_empty())
    }

    /// Returns the sealed secret of the user's authenticator app; `None` if the user has no second
    /// factor.
    pub fn totp_secret(&self) -> Option<&Sealed> {
        self.totp.get(&self.basis()).filter(|secret| !secret.is_empty())
    }

    /// Returns whether the user has an authenticator app or a passkey. An expired passkey counts, so
    /// that its expiry does not let a password set up a new second factor.
    pub fn has_second_factor(&self) -> bool {
        self.totp_secret().is_some() || self.valid_passkeys().next().is_some()
    }

    /// Returns the hashes of the recovery codes that the user can still use.
    pub fn valid_recovery_codes(&self) -> impl Iterator<Item = &String> {
        let basis = self.basis();
        let valid = self.recovery_codes.iter().filter(move |(_, created)| **created == basis);
        valid.map(|(hash, _)| hash)
    }

    /// Removes the authenticator app and the recovery codes from a user.
    pub fn remove_second_factor(edit: &mut Edit<'_, Self>) {
        edit.retain_keys(Self::totp, |_| false);
        edit.retain_keys(Self::recovery_codes, |_| false);
    }

    /// Returns an SSH key that no reset has ended. It may have expired.
    pub fn key(&self, fingerprint: &str) -> Option<&UserKey> {
        self.keys.get(fingerprint).filter(|key| key.basis == self.basis())
    }

    /// Returns the passkeys that no reset has ended, with their ids. They may have expired.
    pub fn valid_passkeys(&self) -> impl Iterator<Item = (&str, &Passkey)> {
        let basis = self.basis();
        let valid = self.passkeys.iter().filter(move |(_, passkey)| passkey.basis == basis);
        valid.map(|(id, passkey)| (id.as_str(), passkey))
    }

    /// Returns the SSH keys that no reset has ended. They may have expired.
    pub fn valid_keys(&self) -> impl Iterator<Item = &UserKey> {
        let basis = self.basis();
        self.keys.values().filter(move |key| key.basis == basis)
    }
}

/// A set of marks in short: their number, and a hash of them.
///
/// Sets of marks only grow. So of two different ones, the one with fewer marks is older, and two
/// with equally many marks are concurrent.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Basis {
    /// The number of marks.
    pub count: u32,
    /// A hash of the marks; zeros if there are none.
    pub hash: [u8; 12],
}

impl Basis {
    /// Length of the result of [`Basis::to_bytes`].
    pub const LEN: usize = 16;

    /// Returns the basis for these marks.
    pub fn of(marks: &BTreeSet<String>) -> Self {
        if marks.is_empty() {
            return Self::default();
        }
        let mut hasher = Sha256::new();
        for mark in marks {
            hasher.update(mark);
            hasher.update([0]);
        }
        let count = u32::try_from(marks.len()).unwrap_or(u32::MAX);
        let hash = hasher.finalize();
        Self { count, hash: std::array::from_fn(|at| hash.get(at).copied().unwrap_or_default()) }
    }

    /// Returns the basis after a further mark.
    #[must_use]
    pub fn with(marks: &BTreeSet<String>, mark: &str) -> Self {
        let mut marks = marks.clone();
        marks.insert(mark.to_owned());
        Self::of(&marks)
    }

    /// Encodes the basis.
    pub fn to_bytes(self) -> [u8; Self::LEN] {
        let mut bytes = [0; Self::LEN];
        let fields = self.count.to_be_bytes().into_iter().chain(self.hash);
        bytes.iter_mut().zip(fields).for_each(|(to, from)| *to = from);
        bytes
    }

    /// Decodes the output of [`Basis::to_bytes`].
    pub fn from_bytes(bytes: [u8; Self::LEN]) -> Self {
        let (count, hash) = bytes.split_at(4);
        Self {
            count: u32::from_be_bytes(count.try_into().unwrap_or_default()),
            hash: hash.try_into().unwrap_or_default(),
        }
    }
}

impl fmt::Display for Basis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.count, hex::encode(self.hash))
    }
}

impl FromStr for Basis {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (count, digits) = text.split_once('-').ok_or(())?;
        let hash = hex::FromHex::from_hex(digits).map_err(|_| ())?;
        Ok(Self { count: count.parse().map_err(|_| ())?, hash })
    }
}

by_text!([] Basis);

impl crate::schema::MapKey for Basis {
    fn to_key(&self) -> String {
        self.to_string()
    }

    fn from_key(key: &str) -> Option<Self> {
        key.parse().ok()
    }
}

/// The newest sign-ins of a user that one server accepted, as its record about the `User` document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignIns {
    /// The sessions, oldest first. At most 20.
    pub sessions: Vec<SignIn>,
    /// The one-time values that the server accepted recently. No server accepts them again.
    #[serde(default)]
    pub used: Vec<UsedOnce>,
}

/// A value that signs a user in only once, such as the code of an authenticator app.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsedOnce {
    /// The kind of the value, and what distinguishes it from others. Not the value itself.
    pub value: String,
    /// When the server accepted it.
    pub at: Timestamp,
}

/// A sign-in session that a server started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignIn {
    /// A hash of the session's cookie.
    pub id: String,
    /// The user's session basis when the session began. With another one, it has ended.
    #[serde(default)]
    pub basis: Basis,
    /// How the user signed in: `password`, `code` (with a password), `recovery-code`, `link`, `openid`
    /// or `passkey`.
    pub method: String,
    /// The client's IP address; empty if unknown.
    pub address: String,
    /// The browser, as its `User-Agent` header names it.
    pub browser: String,
    /// When the session began.
    pub started: Timestamp,
    /// When it expires.
    pub expires: Timestamp,
}

crate::entity! {
    /// An API token. The document does not hold the secret, but its hash.
    ///
    /// A key of the cluster signs each token. Servers that do not hold this document yet accept the
    /// token by its signature, the others by its hash.
    pub struct Token("token", 5) {
        /// The purpose of the token.
        name: Field<String>,
        /// The user for whom the token acts.
        user: Field<Id<User>>,
        /// The SHA-256 of the token.
        hash: Field<String>,
        /// The user's basis when the token was created.
        basis: Field<Basis>,
        /// The scopes of the token: names of permissions, or `all`. Nothing if empty.
        scopes: Set<String> [RemovalWins],
        /// The creation time.
        created: Field<Timestamp>,
        /// When the token expires; `None` for never.
        expires: Field<Option<Timestamp>>,
        /// Whether the token can only use the spaces that it creates. It then has no scopes, and the
        /// following fields apply.
        confined: Field<bool>,
        /// The templates that it may create spaces from.
        templates: Set<Id<Template>> [RemovalWins],
        /// The maximum number of its spaces.
        max_spaces: Field<Option<u64>>,
        /// The longest time to live of its spaces, in seconds. It is also their default.
        ttl: Field<Option<u64>>,
        /// The secrets of the user that its spaces get.
        secrets: Set<Id<Secret>> [RemovalWins],
        /// Whether its spaces get the user's dotfiles.
        dotfiles: Field<bool>,
        /// The addresses of the repositories that the git gate serves to its spaces, each with the
        /// user's git token for it. The spaces do not get these secrets.
        /// A server without a git gate ignores this field, and so never hands them out either.
        repositories: Map<String, Id<Secret>> [RemovalWins],
        /// The branches of these repositories that its spaces may push to. A final `*` matches any text.
        push: Set<String> [RemovalWins],
    }
}

crate::entity! {
    /// An SSH certificate authority. Its certificates sign in the users that they name as
    /// principals.
    pub struct Authority("authority", 1) {
        /// The public key in the format of `authorized_keys`, with its label as the comment.
        line: Field<String>,
    }
}

impl Authority {
    /// Returns the id of the authority with a key.
    ///
    /// `incarnation` is the number of times that it was removed: a deleted id cannot be used again.
    pub fn id_of(fingerprint: &str, incarnation: u32) -> Id<Self> {
        Id::from_natural_key(&[fingerprint.as_bytes(), &incarnation.to_be_bytes()])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::{FieldValue as _, MapKey as _};

    fn marks(marks: &[&str]) -> BTreeSet<String> {
        marks.iter().map(|mark| (*mark).to_owned()).collect()
    }

    #[test]
    fn a_basis_depends_on_each_mark_and_round_trips() {
        let all = [marks(&[]), marks(&["a"]), marks(&["b"]), marks(&["a", "b"]), marks(&["ab"])];
        for (at, set) in all.iter().enumerate() {
            let basis = Basis::of(set);
            assert_eq!(basis.count as usize, set.len());
            assert_eq!(Basis::from_key(&basis.to_key()), Some(basis));
            assert_eq!(Basis::from_bytes(basis.to_bytes()), basis);
            assert!(all.iter().skip(at + 1).all(|other| Basis::of(other) != basis));
        }
        assert_eq!(Basis::with(&marks(&["a"]), "b"), Basis::of(&marks(&["a", "b"])));
        for bad in ["", "1", "1-", "x-000000000000000000000000", "1-é00000000000000000000000"] {
            assert_eq!(Basis::from_key(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_reset_voids_all_credentials() {
        let (basis, line) = (Basis::default(), "ssh-ed25519 AAAA laptop".to_owned());
        let weak = UserKey { basis, line, ..UserKey::default() };
        let key = UserKey { second_factor: true, ..weak.clone() };
        for key in [&weak, &key] {
            assert_eq!(UserKey::from_scalar(&key.to_scalar()).as_ref(), Some(key));
        }
        let mut user = User {
            passwords: [(basis, "hash".to_owned())].into(),
            keys: [("SHA256:x".to_owned(), key.clone())].into(),
            recovery_codes: [("hash".to_owned(), basis)].into(),
            passkeys: [("id".to_owned(), Passkey { basis, ..Passkey::default() })].into(),
            ..User::default()
        };
        assert_eq!((user.password(), user.key("SHA256:x")), (Some("hash"), Some(&key)));
        assert_eq!((user.valid_recovery_codes().count(), user.valid_passkeys().count()), (1, 1));
        user.resets.insert("mark".to_owned());
        assert_eq!((user.password(), user.key("SHA256:x")), (None, None));
        assert_eq!(user.valid_keys().count() + user.valid_recovery_codes().count(), 0);
        assert_eq!(user.valid_passkeys().count(), 0);
    }
}
