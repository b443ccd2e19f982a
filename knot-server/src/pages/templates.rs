//! The pages of templates: the list, the file of a template, and its history.

use askama::Template;

use super::{Chrome, Conflict};

/// `/templates`: the templates that the user may see.
#[derive(Template)]
#[template(path = "templates.html")]
pub struct TemplatesPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The templates, sorted by name.
    pub templates: Vec<TemplateRow>,
    /// Whether the user may create templates.
    pub may_edit: bool,
}

/// A template in the list.
#[derive(Clone, Debug)]
pub struct TemplateRow {
    /// The template's id.
    pub id: String,
    /// The template's name.
    pub name: String,
    /// The template's description; may be empty.
    pub description: String,
    /// The name of the template's icon.
    pub icon: String,
    /// The platform.
    pub platform: String,
    /// The image; empty if the platform uses none.
    pub image: String,
    /// Number of spaces that use the template.
    pub spaces: usize,
    /// Number of fields with conflicts.
    pub conflicts: usize,
    /// Whether the template is retired: it accepts no new spaces.
    pub retired: bool,
    /// Whether concurrent edits have made the template invalid.
    pub invalid: bool,
    /// The groups that the template is restricted to.
    pub groups: Vec<String>,
}

/// `/templates/{id}` and `/templates/new`: the template file, to view and edit.
#[derive(Template)]
#[template(path = "template.html")]
pub struct TemplatePage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The stored template; `None` for a new one.
    pub saved: Option<SavedTemplate>,
    /// The template file, in YAML.
    pub source: String,
    /// Whether the user may save the template.
    pub may_edit: bool,
}

/// Properties of a stored template, shown next to its file.
#[derive(Clone, Debug)]
pub struct SavedTemplate {
    /// The template's id.
    pub id: String,
    /// The template's name.
    pub name: String,
    /// The current revision: the first digits of the document's heads.
    pub revision: String,
    /// Number of running spaces that use the template.
    pub running: usize,
    /// Number of running spaces with an older revision.
    pub outdated: usize,
    /// Spaces with an older revision that the user may restart.
    pub to_update: Vec<OutdatedSpace>,
    /// Whether the template is retired: it accepts no new spaces.
    pub retired: bool,
    /// Why concurrent edits have made the template invalid.
    pub invalid: Option<Invalid>,
    /// Fields with conflicts.
    pub conflicts: Vec<Conflict>,
}

/// A running space with an older revision of its template.
#[derive(Clone, Debug)]
pub struct OutdatedSpace {
    /// The space's id.
    pub id: String,
    /// The space's name.
    pub name: String,
    /// Name of the owner.
    pub owner: String,
}

/// The state of a template that concurrent edits have made invalid.
#[derive(Clone, Debug)]
pub struct Invalid {
    /// The violated rules, one per line.
    pub problems: Vec<String>,
    /// The revision that starts use instead; empty if unknown.
    pub used: String,
}

/// `/templates/{id}/history`: the changes to a template.
#[derive(Template)]
#[template(path = "template_history.html")]
pub struct HistoryPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The template's id.
    pub id: String,
    /// The template's name.
    pub name: String,
    /// The revisions, newest first.
    pub revisions: Vec<RevisionRow>,
    /// Value of `after` for the next page; empty on the last page.
    pub next: String,
    /// Whether the user may restore a revision.
    pub may_edit: bool,
    /// Whether the template is retired: it accepts no new spaces.
    pub retired: bool,
}

/// A revision in the history.
#[derive(Clone, Debug)]
pub struct RevisionRow {
    /// Hash of the change.
    pub id: String,
    /// First digits of the hash.
    pub short: String,
    /// Name of the author.
    pub author: String,
    /// Time of the change.
    pub time: String,
    /// The changed fields, compared with the revisions that the author saw.
    pub fields: Vec<FieldRow>,
    /// Whether starts use this revision, because the merged template is invalid.
    pub used: bool,
}

/// A field that a revision changed.
#[derive(Clone, Debug)]
pub struct FieldRow {
    /// Name of the field.
    pub field: String,
    /// The difference, as lines that start with `-` or `+`.
    pub lines: Vec<String>,
}
