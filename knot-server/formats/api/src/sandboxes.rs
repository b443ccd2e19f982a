//! The limits of confined tokens, and the deadlines of spaces.

use std::fmt;

use knot_input::duration;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The limits of a confined token. It can only use the spaces that it creates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Confinement {
    /// The names or identifiers of the templates that it may create spaces from; at least one.
    pub templates: Vec<String>,
    /// The maximum number of its spaces; null for none but the user's limits.
    pub max_spaces: Option<u64>,
    /// The longest time to live of its spaces in seconds, which is also their default; null for none.
    #[serde(deserialize_with = "crate::spelling::seconds")]
    pub ttl: Option<u64>,
    /// The names or identifiers of the user's secrets that its spaces get, within the scopes of these.
    pub secrets: Vec<String>,
    /// Whether its spaces get the user's dotfiles.
    pub dotfiles: bool,
    /// The HTTP addresses of the repositories that its spaces fetch through the git gate. The user needs a git token
    /// for each, which the spaces do not get.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub repositories: Vec<String>,
    /// The branches of these repositories that its spaces may push to. A final `*` matches any text.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub push: Vec<String>,
}

/// For example `its own spaces of sandbox (at most 5, each for 2h)`.
impl fmt::Display for Confinement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let limits = [
            self.max_spaces.map(|count| format!("at most {count}")),
            self.ttl.map(|seconds| format!("each for {}", duration::format(seconds))),
            (!self.secrets.is_empty()).then(|| format!("with {}", self.secrets.join(" and "))),
            self.dotfiles.then(|| "with dotfiles".to_owned()),
            (!self.repositories.is_empty())
                .then(|| format!("fetching {}", self.repositories.join(" and "))),
            (!self.push.is_empty()).then(|| format!("pushing to {}", self.push.join(" and "))),
        ];
        let limits = Vec::from_iter(limits.into_iter().flatten());
        match self.templates.join(" or ").as_str() {
            "" => f.write_str("its own spaces")?,
            templates => write!(f, "its own spaces of {templates}")?,
        }
        if limits.is_empty() { Ok(()) } else { write!(f, " ({})", limits.join(", ")) }
    }
}

/// When knot deletes a space by itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Deadline {
    /// The time, by the home's clock. The home then stops the space, and deletes it after a grace period.
    pub at: String,
    /// Whether the cause is the template's `delete_after`, so that a start prevents it. Otherwise it is the time to live.
    pub unused: bool,
    /// The time from which clients warn the owner: when a quarter of the time is left.
    pub warn_from: String,
}

impl Deadline {
    /// Returns the cause, as a clause that can follow "because".
    pub fn cause(&self) -> &'static str {
        if self.unused { "it is not used" } else { "its time to live ends" }
    }
}

/// A request to give a space more time to live. It has one of the two fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ExtendSpace {
    /// The number of seconds to add.
    #[serde(deserialize_with = "crate::spelling::seconds")]
    pub seconds: Option<u64>,
    /// Whether to remove the time to live.
    pub for_ever: bool,
}

impl crate::Template {
    /// Returns in words the hosts that its spaces may connect to, if that is limited.
    pub fn outgoing_text(&self) -> Option<String> {
        self.outgoing
            .as_ref()
            .map(|hosts| if hosts.is_empty() { "no host".to_owned() } else { hosts.join(", ") })
    }
}
