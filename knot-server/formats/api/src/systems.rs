//! The files of a space outside its volumes, and copies of spaces.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::size;

/// The system of a space: its files outside volumes, if they outlast a stop.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct SpaceSystem {
    /// The size of the files that differ from the images of the space and its services, in bytes. It is measured
    /// while the space runs, at least every ten minutes.
    pub changes: u64,
    /// Whether an image has a newer version, which only a rebuild brings.
    pub rebuild_available: bool,
    /// The systems that the next start resets because the template has changed, such as `the system of service db`.
    pub resets: Vec<String>,
}

impl SpaceSystem {
    /// Returns the size of the changes in words.
    pub fn changes_text(&self) -> String {
        match self.changes {
            0 => "less than 1 MiB of changes".to_owned(),
            bytes => format!("{} of changes", size(bytes)),
        }
    }

    /// Returns the warning about the resets, if there are any.
    pub fn warning(&self) -> Option<String> {
        let resets = Some(self.resets.join(" and ")).filter(|resets| !resets.is_empty())?;
        Some(format!(
            "the next start resets {resets}; the changes stay readable in the space for 30 days"
        ))
    }
}

/// A request to copy a space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CopySpace {
    /// The name of the copy.
    pub name: String,
    /// Whether to start the copy.
    #[serde(default)]
    pub start: bool,
    /// After how many seconds the copy is deleted. By default the limit of its template and of a confined token, or never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::spelling::seconds")]
    pub ttl: Option<u64>,
}

/// A restart or a rebuild that the home has refused, because the space could not start again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestartRefusal {
    /// The number of refusals in this generation. It tells a new refusal from an earlier one.
    pub number: u64,
    /// The cause and the remedy.
    pub message: String,
}

/// The state of a copy that lacks the files of its original.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Copying {
    /// Why the last attempt has failed; null while one is under way. A start of the copy tries again.
    pub failure: Option<String>,
}
