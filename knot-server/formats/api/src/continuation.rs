//! The copies of a space's files, and the offer to continue with one after the loss of the home.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::RecoverSpace;

/// The place of a space's files, in addition to its home.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SpaceFiles {
    /// The name of the server that keeps a copy; null if none does.
    pub keeper: Option<String>,
    /// Whether the backup store has the copy.
    pub in_store: bool,
    /// When the files were last known to equal the copy; null without a copy.
    pub time: Option<String>,
    /// Why there is no copy, or what is wrong with it.
    pub reason: Option<String>,
    /// Whether that reason is a fault, rather than a choice or a matter of time.
    pub is_problem: bool,
    /// Why files that a restore or a recovery has set aside have no backup; left out unless that backup fails.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unsaved_archives: Option<String>,
    /// Which old homes may have newer work that they have yet to back up; left out if none may.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaited_work: Option<String>,
    /// All of this for users, such as `on knot-1; also on knot-2, 18 s old`.
    pub message: String,
}

/// The offer to continue a space on another server, because neither it nor its home can be reached.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Continuation {
    /// Whether the caller may accept it. If not, the space's owner may.
    pub allowed: bool,
    /// The name of the new home.
    pub server: String,
    /// The space's current term. To accept, send it to the route `recover`, with `snapshot`.
    pub term: u64,
    /// The identifier of the backup that the space gets, if any.
    pub snapshot: Option<String>,
    /// The time of the files that it gets; null if it keeps its volumes, or has none.
    pub files_time: Option<String>,
    /// The age of these files for users, such as `18 s`.
    pub age: Option<String>,
    /// Whether it gets new volumes, because it was never seen to start. Any files stay on its old home.
    #[serde(default)]
    pub never_started: bool,
    /// What is known against the backup, such as damaged or missing files, or a missing image.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// All of this for users, with the command to run or the user to ask.
    pub message: String,
}

impl Continuation {
    /// Returns the request that accepts the offer.
    pub fn request(&self) -> RecoverSpace {
        let (term, snapshot) = (Some(self.term), self.snapshot.clone());
        RecoverSpace { term, snapshot, ..RecoverSpace::default() }
    }
}
