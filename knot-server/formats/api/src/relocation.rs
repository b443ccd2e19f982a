//! Moving spaces, and recovering them from a lost server.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// The volumes that a space gets on another engine, in place of its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum NewVolumes {
    /// New, empty volumes.
    Empty,
}

/// The next home of a space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MoveSpace {
    /// The name or identifier of the server. Name the current home to cancel a move.
    pub server: String,
    /// The volumes that the space gets on another engine; by default, copies of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volumes: Option<NewVolumes>,
}

/// The new home and the files of a space whose old home is lost.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RecoverSpace {
    /// The name or identifier of the new home; by default, a server with enough free memory.
    #[param(rename = "to")]
    #[serde(alias = "to", default, skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// The identifier of the backup to restore, or its beginning; by default, the newest files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
    /// The volumes that the space gets on another engine. If all spaces of a server are recovered,
    /// this applies only to those without a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volumes: Option<NewVolumes>,
    /// Whether to recover even though the home responds.
    #[serde(default)]
    pub force: bool,
    /// The term from an offer to continue one space. The request then changes nothing if the space has a
    /// later term, and is refused if the space can be reached. `snapshot` names the oldest acceptable backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub term: Option<u64>,
}

/// The recovery of one space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Recovery {
    /// The name of the space.
    pub space: String,
    /// The identifier of the space.
    pub space_id: String,
    /// The name of its owner.
    pub owner: String,
    /// The name of its new home; null if it cannot be recovered.
    pub server: Option<String>,
    /// The identifier of the backup that it gets, if any.
    pub snapshot: Option<String>,
    /// The time of the files that it gets, if they are from a backup or an unfinished move.
    pub files_time: Option<String>,
    /// The files that it gets and those that are lost, or why it cannot be recovered.
    pub message: String,
}

/// The recovery of a server's spaces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Recoveries {
    /// The spaces in the order of their recovery: those that were running come first.
    pub spaces: Vec<Recovery>,
}
