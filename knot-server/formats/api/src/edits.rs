//! Edits that merge with those of other users, and what happens if two users change the same field.
//!
//! Values are strings as in a template file, such as `4g`. An empty string stands for no value.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The state that an edit is based on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EditBasis {
    /// The `heads` of the resource when you read it. The server writes only what differs from that
    /// state. Without heads, the edit overwrites the current values.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub heads: Vec<String>,
    /// A choice for each clash of an earlier attempt.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub choices: Vec<Choice>,
}

/// What a problem with the code `clash` also contains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Clashes {
    /// The fields that need a choice.
    pub clashes: Vec<Clash>,
}

/// A field that an edit changes, and that has got another value since the edit's heads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Clash {
    /// The field, such as `environment/PATH`.
    pub field: String,
    /// The field's name for users.
    pub label: String,
    /// The value of the refused edit; empty for none.
    pub mine: String,
    /// The stored value; empty for none.
    pub theirs: String,
    /// The name of the user or server that wrote the stored value.
    pub author: String,
    /// When the stored value was written.
    pub time: String,
    /// The change that wrote the stored value.
    pub revision: String,
    /// For a script, job or read-me: the complete text in parts, with all edits that do not clash. To
    /// keep these edits, join the parts, and send the result as a third value.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<TextPart>,
}

/// Consecutive lines of a text that two users have edited, with their line breaks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
pub enum TextPart {
    /// Lines that need no choice.
    Merged {
        /// The lines, with the edits of both users.
        merged: String,
    },
    /// Lines that both users have changed.
    Clash {
        /// The lines of the refused edit; empty for none.
        mine: String,
        /// The stored lines; empty for none.
        theirs: String,
    },
}

/// The answer to a clash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Choice {
    /// The `field` of the clash.
    pub field: String,
    /// The `revision` of the clash. If the field has changed again, there is another clash.
    pub revision: String,
    /// The value to use.
    #[serde(rename = "use")]
    pub chosen: Chosen,
}

/// The value that a field gets after a clash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Chosen {
    /// The value of the edit.
    Mine,
    /// The stored value.
    Theirs,
    /// A third value; empty for none.
    Value(String),
}

/// The value that ends the conflict of a field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Resolution {
    /// The `field` of the conflict.
    pub field: String,
    /// One of the concurrent values or another one, as in a template file; empty for none.
    pub value: String,
}

/// An edited template file.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct EditTemplate {
    /// The complete file, in YAML.
    pub file: String,
    /// The state that the file was exported from.
    #[serde(flatten)]
    pub basis: EditBasis,
}

/// A template file to check.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct CheckTemplate {
    /// The complete file, in YAML.
    pub file: String,
    /// The name or identifier of the template that the file was exported from; null for a new one.
    #[serde(default)]
    pub template: Option<String>,
    /// The template's `heads` at that time.
    #[serde(default)]
    pub heads: Vec<String>,
    /// Whether the file is about to be applied. It then replaces the template with its name, if there is one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub apply: bool,
}

/// What saving a template file would cause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TemplateCheck {
    /// The first error in the file. If there is one, the other fields are empty.
    pub error: Option<FileError>,
    /// The changed fields that running spaces use only after a restart.
    pub after_restart: Vec<String>,
    /// The number of running spaces that would have an update available.
    pub outdated: usize,
    /// The file's platform, if no server has an engine for it.
    pub missing_engine: Option<String>,
    /// The fields that were changed since the heads, by the name of their author.
    pub meanwhile: BTreeMap<String, Vec<String>>,
    /// Sentences about existing spaces that could no longer start, or would lose a volume.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// An error in a template file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FileError {
    /// The line, starting at 1.
    pub line: u64,
    /// The column, starting at 1.
    pub column: u64,
    /// What is wrong, and where.
    pub message: String,
}
