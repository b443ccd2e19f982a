//! Deleted spaces, templates and users, which can be undeleted.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A space, template or user that can be undeleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Deleted {
    /// `space`, `template` or `user`.
    pub kind: String,
    /// The id that it had.
    pub id: String,
    /// The name that it had.
    pub name: String,
    /// The time of the deletion.
    pub deleted: String,
    /// The name of a space's owner.
    pub owner: Option<String>,
    /// A description of the files that a space would get.
    pub files: Option<String>,
}

/// Everything that the caller can undelete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeletedList {
    /// The spaces, templates and users.
    pub deleted: Vec<Deleted>,
}

/// An undeleted space, template or user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Undeleted {
    /// The new id.
    pub id: String,
    /// The name, with a number at its end if the old one was taken.
    pub name: String,
    /// Sentences about its state and its files.
    pub notes: Vec<String>,
}
