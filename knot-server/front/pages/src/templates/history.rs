//! The page with the revisions of a template.

use askama::Template;
use axum::{extract::State, response::Response};
use knot_server_http::http::extract::QueryParams;
use knot_server_state::{app::App, problem::Problem};
use knot_server_views::templates::revisions::{Described, described};
use serde::Deserialize;

use super::{FieldRow, SavedTemplate, Tab, field};
use crate::Chrome;

/// How many revisions the page lists at a time.
const REVISIONS_PER_PAGE: usize = 20;
/// Maximum number of fields that the title of a revision names.
const MAX_TITLE_FIELDS: usize = 2;
/// Maximum length of a value in the title of a revision, in bytes.
pub(super) const MAX_TITLE_VALUE: usize = 24;

#[derive(Deserialize)]
pub(crate) struct Query {
    /// The last revision of the previous page.
    after: Option<String>,
    /// The revision to show; by default the first of the page.
    revision: Option<String>,
}

pub(crate) async fn page(
    State(app): State<App>,
    tab: Tab,
    query: Result<QueryParams<Query>, Problem>,
) -> Response {
    let read = async {
        let QueryParams(Query { after, revision }) = query?;
        let (revisions, next) = rows(&app, &tab, after.clone(), REVISIONS_PER_PAGE).await?;
        let digits = revision.unwrap_or_default();
        let selected = revisions.iter().find(|row| row.id.starts_with(&digits)).cloned();
        let selected = selected.ok_or_else(|| Problem::not_found("revision", &digits))?;
        let (after, next) = (after.unwrap_or_default(), next.unwrap_or_default());
        Ok(move |chrome, saved| HistoryPage { chrome, saved, revisions, selected, after, next })
    };
    match read.await {
        Ok(page) => tab.render(page),
        Err(problem) => tab.visitor.show_problem(problem),
    }
}

/// Returns a page of revisions, and the revision after which the next page begins.
pub(super) async fn rows(
    app: &App,
    tab: &Tab,
    after: Option<String>,
    limit: usize,
) -> Result<(Vec<RevisionRow>, Option<String>), Problem> {
    let (revisions, next) = described(app, &tab.template, after, limit).await?;
    let mut running = tab.members.running.clone();
    let row = |Described { revision, fields, config_hash }| RevisionRow {
        id: revision.id,
        parents: revision.parents,
        author: revision.author,
        time: revision.time,
        fields: fields.into_iter().map(field).collect(),
        used: revision.used_for_invalid,
        // Of several revisions with one hash, the newest gets the spaces.
        spaces: running.remove(config_hash.as_str()).unwrap_or_default(),
    };
    Ok((revisions.into_iter().map(row).collect(), next))
}

/// `/templates/{id}/history`: the changes to a template.
#[derive(Template)]
#[template(path = "template_history.html")]
pub struct HistoryPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The template.
    pub saved: SavedTemplate,
    /// One page of revisions, newest first.
    pub revisions: Vec<RevisionRow>,
    /// The revision whose differences are shown.
    pub selected: RevisionRow,
    /// Value of `after` for this page; empty on the first page.
    pub after: String,
    /// Value of `after` for the next page; empty on the last page.
    pub next: String,
}

impl HistoryPage {
    fn is_current(&self) -> bool {
        self.saved.heads == [self.selected.id.as_str()]
    }

    /// Returns the revision that the page offers to restore: the selected one, or the one before the
    /// current one.
    fn restorable(&self) -> Option<&str> {
        match (self.is_current(), self.selected.parents.as_slice()) {
            (false, _) => Some(&self.selected.id),
            (true, [before]) => Some(before),
            (true, _) => None,
        }
    }
}

/// A revision in the history.
#[derive(Clone, Debug)]
pub struct RevisionRow {
    /// Hash of the change.
    pub id: String,
    /// The revisions that the author saw.
    pub parents: Vec<String>,
    /// Name of the author.
    pub author: String,
    /// Time of the change.
    pub time: String,
    /// The changed fields, compared with the revisions that the author saw.
    pub fields: Vec<FieldRow>,
    /// Whether starts use this revision, because the merged template is invalid.
    pub used: bool,
    /// Number of spaces that run this revision.
    pub spaces: usize,
}

impl RevisionRow {
    /// Returns what the revision changed, in a few words.
    pub(super) fn title(&self) -> String {
        let fields: Vec<_> =
            self.fields.iter().filter(|one| !one.field.starts_with("comment ")).collect();
        let named = fields.iter().take(MAX_TITLE_FIELDS).map(|one| one.field.as_str());
        let named = named.collect::<Vec<_>>().join(", ");
        match fields.as_slice() {
            _ if self.parents.is_empty() => "Created".to_owned(),
            [] if self.fields.is_empty() => "No value changed".to_owned(),
            [] => "Comments".to_owned(),
            [only] => only.short_value().map_or(named, |value| format!("{}: {value}", only.field)),
            all if all.len() <= MAX_TITLE_FIELDS => named,
            all => format!("{named} and {} more", all.len() - MAX_TITLE_FIELDS),
        }
    }
}
