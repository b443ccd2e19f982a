//! The backups of a space, and the files in one of them.

use askama::Template;
use knot_api::{BackupDirectory, SpaceBackups};

use super::{Chrome, SpaceRow, status::Status};

/// `/spaces/{id}/backups`, and `/spaces/{id}/backups/{backup}`.
#[derive(Template)]
#[template(path = "space_backups.html")]
pub struct SpaceBackupsPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The space, as in the list of spaces.
    pub space: SpaceRow,
    /// The backups of the space.
    pub list: SpaceBackups,
    /// Whether the user may replace the space's files.
    pub may_replace: bool,
    /// The path and the entries of the directory that the page shows instead of the list.
    pub directory: Option<(String, BackupDirectory)>,
}

impl SpaceBackupsPage {
    /// Returns what the script shows for each state.
    fn statuses(&self) -> Vec<(String, Status)> {
        Status::all_of_spaces().collect()
    }

    /// Returns each name in a path, with the path up to that name.
    fn steps(path: &str) -> Vec<(&str, String)> {
        let mut walked = String::new();
        let step = |name| {
            walked = format!("{walked}/{name}");
            (name, walked.clone())
        };
        path.split('/').filter(|name| !name.is_empty()).map(step).collect()
    }
}
