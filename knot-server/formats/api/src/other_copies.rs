//! The other copies of a space that was created on both sides of a partition, or recovered.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A copy of a space whose files the space does not use. Its server stops it, and archives the files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OtherCopy {
    /// The id of its files among the backups of the space. Restore them, or delete them to end this notice.
    #[serde(default)]
    pub id: String,
    /// The name of the server that has the files.
    pub server: String,
    /// The identifier of that server.
    pub server_id: String,
    /// The files that the server keeps, such as `home directory` and `volume data`.
    pub files: Vec<String>,
    /// The id of the backup with these files, if they are newer work that a recovery has left behind. To fetch
    /// them, restore it into a new space.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// Why the caller may not fetch that backup, and who may. Present only if the request has `files=true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
}

impl OtherCopy {
    /// Returns a sentence for users that says what happened, and names the files.
    pub fn text(&self) -> String {
        let server = &self.server;
        if self.backup.is_some() {
            return format!(
                "The copy on {server} has work that is missing from this space. A backup has that copy: {}",
                self.files.join(", ")
            );
        }
        let files = match self.files.as_slice() {
            [] => format!("the other copy ran on {server}, and has left no files"),
            files => format!("{server} keeps the files of the other copy: {}", files.join(", ")),
        };
        format!("The space was created twice while servers could not reach each other; {files}")
    }

    /// Returns a name for the new space that gets the files of the `backup`.
    pub fn new_name(&self, space: &str) -> String {
        format!("{space:.40}-old-{:.4}", self.backup.as_deref().unwrap_or("copy"))
    }

    /// Returns the command that gets its files. Newer work goes into a new space.
    pub fn command(&self, space: &str) -> String {
        let new = self.backup.as_ref().map(|_| format!(" --new {}", self.new_name(space)));
        format!("knot backup restore {space} --backup {:.12}{}", self.id, new.unwrap_or_default())
    }
}
