//! The activity log.

use askama::Template;

use super::{Chrome, FieldRow, ListedConflict};

/// `/activity`: who did what, newest first.
#[derive(Template)]
#[template(path = "activity.html")]
pub struct ActivityPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The first conflicts of templates and spaces.
    pub conflicts: Vec<ListedConflict>,
    /// The entries of each day, with its name.
    pub days: Vec<(String, Vec<ActivityRow>)>,
    /// The name of the user whose requests are shown; empty for all.
    pub user: String,
    /// The name of the object that is shown; empty for all.
    pub object: String,
    /// Whether only refused requests are shown.
    pub refused: bool,
    /// The query of the next page; empty on the last one.
    pub older: String,
    /// Names of servers whose newest entries may be missing.
    pub unreachable: Vec<String>,
}

/// An entry of the log.
#[derive(Clone, Debug, Default)]
pub struct ActivityRow {
    /// When it happened.
    pub time: String,
    /// The user's name; empty if unknown.
    pub user: String,
    /// A sentence that says what happened. Its first part is the subject. Each part has the path of
    /// the page that it names, which is empty if there is none.
    pub sentence: Vec<(String, String)>,
    /// What the sentence does not say about the outcome; empty if nothing.
    pub outcome: String,
    /// The client's address; empty if unknown.
    pub address: String,
    /// The name of the server that received the request.
    pub server: String,
    /// The fields that it changed.
    pub fields: Vec<FieldRow>,
    /// The path of the request that undoes a deletion, if the user may send it.
    pub undelete: Option<String>,
}
