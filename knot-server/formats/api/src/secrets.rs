//! The secrets of users and templates, and the consent that a space may use them.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Conflict;

/// Maximum length of a secret's value, in bytes.
pub const MAX_SECRET_LEN: usize = 16 << 10;

/// The use of a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SecretKind {
    /// An environment variable, which has the name of the secret.
    Variable,
    /// A token with which git signs in over HTTPS.
    Token,
    /// A login to the image registry whose host is the name of the secret.
    Registry,
    /// An SSH key that knot generates. It never leaves the servers.
    SshKey,
}

impl SecretKind {
    const ALL: [Self; 4] = [Self::Variable, Self::Token, Self::Registry, Self::SshKey];

    /// Returns the keyword of the kind.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Variable => "variable",
            Self::Token => "token",
            Self::Registry => "registry",
            Self::SshKey => "ssh-key",
        }
    }
}

impl fmt::Display for SecretKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for SecretKind {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        let word = knot_input::keyword::find(text, Self::ALL.map(Self::as_str));
        let kind = Self::ALL.into_iter().find(|kind| Some(kind.as_str()) == word);
        kind.ok_or("expected token, ssh-key, variable or registry")
    }
}

/// A secret of a user, or a deploy key of a template. No response contains its value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Secret {
    /// The secret's identifier.
    pub id: String,
    /// The secret's name.
    pub name: String,
    /// Its use.
    pub kind: SecretKind,
    /// The user name that goes with a token or a registry login.
    pub user: Option<String>,
    /// The spaces that get it: prefixes of repositories, `template:NAME`, or `*` for all.
    pub scope: Vec<String>,
    /// The public half of an SSH key, as a line of `authorized_keys`.
    pub public_key: Option<String>,
    /// The name of the template, if this is a deploy key.
    pub template: Option<String>,
    /// Whether a reset of the user's credentials, or an operator's revert, has ended it.
    pub void: bool,
    /// Fields with concurrent values.
    pub conflicts: Vec<Conflict>,
    /// The effects of a new deploy key on existing spaces, in sentences. Only the response to its creation has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<String>,
}

/// The secrets of a user or a template.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Secrets {
    /// The secrets, sorted by name.
    pub secrets: Vec<Secret>,
}

/// A secret to add. It replaces a void one with its name.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct AddSecret {
    /// The name. That of a registry login is the registry's host, with its port if it has one.
    pub name: String,
    /// Its use.
    #[serde(deserialize_with = "crate::spelling::keyword")]
    pub kind: SecretKind,
    /// The user name. A registry login needs one, and a token may have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The value, of which a final line ending is dropped. An SSH key has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The spaces that get it: prefixes of repositories, `template:NAME`, or `*` for all. git gets a
    /// token only for addresses with one of the prefixes. An empty scope grants nothing.
    #[serde(default)]
    pub scope: Vec<String>,
}

/// Changes to a secret. Fields that are left out stay as they are.
#[derive(Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct EditSecret {
    /// The new user name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The new value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The complete new scope.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<Vec<String>>,
    /// The list that the client had read. With it, only the differences to `scope` are saved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope_before: Option<Vec<String>>,
}

/// How far a space may use its owner's secrets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ConsentState {
    /// It gets all whose scope it is in.
    Given,
    /// It was created from a pull request, a bare commit or a repository that none of the owner's secrets names, and
    /// gets a credential only for its clone.
    CloneOnly,
    /// It gets none: the owner has not consented, or a share or a transfer has ended the consent.
    Missing,
}

/// The consent that a space may use its owner's secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SpaceConsent {
    /// How far it may use them.
    pub state: ConsentState,
    /// The names of the secrets that depend on the consent. Only the owner sees them.
    pub secrets: Vec<String>,
}
