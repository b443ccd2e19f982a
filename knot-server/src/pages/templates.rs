//! The pages of templates: the list, the starters, and the tabs of one template.

use askama::Template;
use knot_api::{Observed, Starter, TemplateParameter};

use super::{Chrome, Conflict, Markdown, status::Status};

/// Maximum number of fields that the title of a revision names.
const MAX_TITLE_FIELDS: usize = 2;
/// Maximum length of a value in the title of a revision, in bytes.
const MAX_TITLE_VALUE: usize = 24;

/// `/templates`: the templates that the user may see.
#[derive(Template)]
#[template(path = "templates.html")]
pub struct TemplatesPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The templates, sorted by name.
    pub templates: Vec<TemplateRow>,
}

/// A template in the list.
#[derive(Clone, Debug)]
pub struct TemplateRow {
    /// The template.
    pub saved: SavedTemplate,
    /// The image, or the platform if it uses none.
    pub image: String,
    /// The groups that the template is restricted to.
    pub groups: Vec<String>,
    /// The median duration of recent starts.
    pub ready_in: Option<String>,
    /// The author and the time of the newest revision.
    pub last_change: Option<(String, String)>,
}

/// The facts that all pages show about a template. It counts only spaces that the user may see.
#[derive(Clone, Debug)]
pub struct SavedTemplate {
    /// The template's id.
    pub id: String,
    /// The template's name.
    pub name: String,
    /// The template's description; may be empty.
    pub description: String,
    /// The name of the template's icon.
    pub icon: String,
    /// The newest revisions.
    pub heads: Vec<String>,
    /// Number of spaces that use the template.
    pub spaces: usize,
    /// Number of running spaces.
    pub running: usize,
    /// Number of running spaces with an older revision.
    pub outdated: usize,
    /// Whether the template is retired: it accepts no new spaces.
    pub retired: bool,
    /// Why concurrent edits have made the template invalid.
    pub invalid: Option<Invalid>,
    /// Fields with conflicts.
    pub conflicts: Vec<Conflict>,
}

/// The state of a template that concurrent edits have made invalid.
#[derive(Clone, Debug)]
pub struct Invalid {
    /// The violated rules, one per line.
    pub problems: Vec<String>,
    /// The revision that starts use instead; empty if unknown.
    pub used: String,
}

/// `/templates/new`: the files that a new template can start from.
#[derive(Template)]
#[template(path = "template_starters.html")]
pub struct StartersPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The starters.
    pub starters: &'static [Starter],
}

/// `/templates/{id}`: the read-me, the main settings and the rolling update.
#[derive(Template)]
#[template(path = "template.html")]
pub struct TemplatePage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The template.
    pub saved: SavedTemplate,
    /// Instructions for users; may be empty.
    pub readme: Markdown,
    /// The main settings, each with its label.
    pub facts: Vec<(&'static str, String)>,
    /// The values that users set for each space.
    pub parameters: Vec<TemplateParameter>,
    /// The first outdated spaces that the user may restart, in the order of the update.
    pub to_update: Vec<TemplateSpace>,
    /// The last revisions, newest first.
    pub revisions: Vec<RevisionRow>,
}

/// `/templates/{id}/file` and `/templates/new?starter=…`: the template file, to view and edit.
#[derive(Template)]
#[template(path = "template_file.html")]
pub struct TemplateFilePage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The stored template; `None` for a new one.
    pub saved: Option<SavedTemplate>,
    /// The template file, in YAML.
    pub source: String,
}

/// `/templates/{id}/spaces`: the spaces of a template.
#[derive(Template)]
#[template(path = "template_spaces.html")]
pub struct TemplateSpacesPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The template.
    pub saved: SavedTemplate,
    /// The first spaces, by name.
    pub spaces: Vec<TemplateSpace>,
}

/// A space on the pages of its template.
#[derive(Clone, Debug)]
pub struct TemplateSpace {
    /// The space's id.
    pub id: String,
    /// The space's name.
    pub name: String,
    /// Name of the owner.
    pub owner: String,
    /// Name of the home.
    pub home: String,
    /// The observed state.
    pub observed: Observed,
    /// Whether the space runs an older revision.
    pub update_available: bool,
    /// Whether the space was used in the last minutes.
    pub in_use: bool,
}

impl TemplateSpace {
    fn status(&self) -> Status {
        Status::of_space(self.observed)
    }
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
    fn title(&self) -> String {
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

/// A field that a revision changed.
#[derive(Clone, Debug)]
pub struct FieldRow {
    /// Name of the field.
    pub field: String,
    /// The difference, as lines that start with `-` or `+`.
    pub lines: Vec<String>,
}

impl FieldRow {
    /// Returns the new value, if it fits into a title.
    fn short_value(&self) -> Option<&str> {
        let value = self.lines.last()?.strip_prefix('+')?;
        (self.lines.len() <= 2 && value.len() <= MAX_TITLE_VALUE).then_some(value)
    }

    /// Returns the sign and the text of each line. The sign `@` stands for lines that are left out.
    fn signed(&self) -> impl Iterator<Item = (&str, &str)> {
        let lines = self.lines.iter().filter(|line| !line.starts_with("@@ -1,"));
        lines.filter_map(|line| line.split_at_checked(1))
    }
}
