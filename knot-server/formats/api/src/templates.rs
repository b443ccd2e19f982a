//! Templates with their revisions, and variables.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Conflict;

/// Maximum length of a variable's value, in bytes.
pub const MAX_VARIABLE_LEN: usize = 64 << 10;

/// Returns the first digits of a hash, for display.
pub fn short(hash: &str) -> String {
    hash.chars().take(12).collect()
}

/// A template, from which spaces are created.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Template {
    /// The template's identifier.
    pub id: String,
    /// The template's name.
    pub name: String,
    /// A description for users.
    pub description: String,
    /// The name of its icon; empty for the default.
    #[serde(default)]
    pub icon: String,
    /// Instructions for users, in Markdown.
    #[serde(default)]
    pub readme: String,
    /// Whether the template is retired and allows no new spaces.
    #[serde(default)]
    pub retired: bool,
    /// The platform that runs its spaces, such as `docker`.
    pub platform: String,
    /// The container image.
    pub image: String,
    /// A program that the agent starts in the space, with its arguments; empty for none.
    pub command: Vec<String>,
    /// Environment variables.
    pub environment: BTreeMap<String, String>,
    /// Volumes: the path inside the space, by name.
    pub volumes: BTreeMap<String, String>,
    /// The engine's network to attach to; null for the default.
    pub network: Option<String>,
    /// The memory limit of a space, in bytes; null for no limit.
    pub memory: Option<u64>,
    /// The CPU limit of a space; null for no limit.
    pub cpus: Option<f64>,
    /// The repositories that spaces may be created from: prefixes of their addresses, or `*`.
    #[serde(default)]
    pub repositories: Vec<String>,
    /// Whether a space runs as its repository's `devcontainer.json` describes.
    #[serde(default)]
    pub devcontainer: bool,
    /// The images of the containers that run next to each space, by the name of the service.
    #[serde(default)]
    pub services: BTreeMap<String, String>,
    /// The engine's runtime for the spaces; null for the default.
    #[serde(default)]
    pub runtime: Option<String>,
    /// Whether the spaces have all rights of root on their hosts.
    #[serde(default)]
    pub privileged: bool,
    /// Whether a space may run a Docker engine of its own.
    #[serde(default)]
    pub allow_docker: bool,
    /// The hosts that its spaces may connect to; null for any.
    #[serde(default)]
    pub outgoing: Option<Vec<String>>,
    /// The longest time to live of a new space, in seconds.
    #[serde(default)]
    pub max_ttl: Option<u64>,
    /// After how many seconds a stopped space is deleted.
    #[serde(default)]
    pub delete_after: Option<u64>,
    /// Whether all files of its spaces outlast a stop, and not only those in volumes.
    #[serde(default)]
    pub persists_all: bool,
    /// The values that users set for each space.
    #[serde(default)]
    pub parameters: Vec<TemplateParameter>,
    /// Whether all users can see and use it.
    pub everybody: bool,
    /// The groups whose members can see and use it.
    #[serde(default)]
    pub groups: Vec<String>,
    /// Deleted groups that it is still restricted to. If it has no other groups, only users who may
    /// change templates can use it.
    #[serde(default)]
    pub deleted_groups: Vec<String>,
    /// Zones for its spaces; a leading `!` excludes a zone. Empty for any zone.
    #[serde(default)]
    pub zones: Vec<String>,
    /// All fields, in the structure of the template file. `/api/v1/templates/schema.json` describes
    /// them.
    #[serde(default)]
    pub file: serde_json::Value,
    /// The hash of the fields that a start uses. Running spaces with another hash have an update
    /// available.
    pub config_hash: String,
    /// The newest revisions: one, or several if edits in different partitions were merged.
    #[serde(default)]
    pub heads: Vec<String>,
    /// Set if concurrent edits have merged into an invalid template: why it is invalid, and which
    /// revision spaces use instead.
    #[serde(default)]
    pub invalid: Option<InvalidMerge>,
    /// Fields with concurrent values.
    pub conflicts: Vec<Conflict>,
}

impl Template {
    /// Names the users of a template that is neither for all users nor for a group.
    pub const AUTHORS_ONLY: &str = "template authors";

    /// Returns who may use the template, such as `all users` or `backend, data`.
    pub fn audience(&self) -> String {
        match self.groups.as_slice() {
            _ if self.everybody => "all users".to_owned(),
            [] => Self::AUTHORS_ONLY.to_owned(),
            groups => groups.join(", "),
        }
    }

    /// Returns the latest revision in short form. After a merge, there can be several, joined by
    /// `+`.
    pub fn revision(&self) -> String {
        let heads: Vec<_> = self.heads.iter().map(|head| short(head)).collect();
        heads.join(" + ")
    }
}

/// A value that users set for each space.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TemplateParameter {
    /// The parameter's name.
    pub name: String,
    /// The type: `text`, `number`, `bool`, `choice` or `secret`.
    #[serde(rename = "type")]
    pub kind: String,
    /// A description for users.
    pub description: String,
    /// The value of spaces that set none.
    pub default: Option<String>,
    /// The values that a `choice` allows.
    pub choices: Vec<String>,
    /// A regular expression that the complete value must match.
    pub pattern: Option<String>,
    /// The smallest number allowed.
    pub min: Option<f64>,
    /// The largest number allowed.
    pub max: Option<f64>,
    /// Whether each space must set a value, if there is no default.
    pub required: bool,
}

/// Concurrent edits that have merged into an invalid template.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InvalidMerge {
    /// The rules that the template violates.
    pub problems: Vec<InvalidField>,
    /// The revision that spaces use until an admin applies a valid file. Null if no revision was
    /// ever valid, or while the server is still looking for one.
    pub used: Option<String>,
}

/// An invalid field of a template.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InvalidField {
    /// The field, such as `volumes/data`.
    pub field: String,
    /// What is wrong with it.
    pub message: String,
}

impl fmt::Display for InvalidField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.message)
    }
}

/// The templates that the caller may use.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Templates {
    /// The templates, sorted by name.
    pub templates: Vec<Template>,
}

/// The effect of applying a template file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ApplyOutcome {
    /// The template was created.
    Created,
    /// At least one field changed.
    Changed,
    /// The template already matched the file.
    Unchanged,
}

/// The response to a change of a template.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AppliedTemplate {
    /// The template after the change.
    pub template: Template,
    /// What the request changed.
    pub outcome: ApplyOutcome,
    /// After a host was allowed or denied: sentences that name the running spaces in which that does not apply yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The template of a `template-deleted` event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TemplateDeleted {
    /// The identifier of the deleted template.
    pub id: String,
}

/// A revision of a template: one change in its history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TemplateRevision {
    /// The hash of the change, which identifies the template's state after it.
    pub id: String,
    /// The name of the user or server that made the change.
    pub author: String,
    /// When it was made, by the clock of the server that accepted it.
    pub time: String,
    /// The fields that it changed.
    pub fields: Vec<String>,
    /// The revisions that it is based on.
    pub parents: Vec<String>,
    /// Whether spaces use this revision because the latest state is an invalid merge.
    #[serde(default)]
    pub used_for_invalid: bool,
}

/// One page of a template's history. A revision comes before those that it is based on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TemplateRevisions {
    /// The revisions.
    pub revisions: Vec<TemplateRevision>,
    /// The value of `after` for the next page; null on the last page.
    pub next: Option<String>,
}

/// The differences between two revisions of a template.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TemplateDifference {
    /// The older state, as the revisions that it consists of; empty for the state before the first
    /// revision.
    pub from: Vec<String>,
    /// The newer state, as the revisions that it consists of.
    pub to: Vec<String>,
    /// The fields that differ.
    pub fields: Vec<FieldDifference>,
}

/// A field that differs between two revisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FieldDifference {
    /// The field, such as `environment/PATH`.
    pub field: String,
    /// The old value; null if it had none.
    pub from: Option<String>,
    /// The new value; null if it has none.
    pub to: Option<String>,
    /// For long values: the differences as a unified diff.
    pub text: Option<String>,
}

impl FieldDifference {
    /// Returns the lines to display: removed ones with a minus, added ones with a plus.
    pub fn lines(&self) -> Vec<String> {
        if let Some(text) = &self.text {
            return text.lines().map(str::to_owned).collect();
        }
        let side = |sign: &str, value: &Option<String>| {
            value.as_ref().map(|value| format!("{sign}{value}"))
        };
        [side("-", &self.from), side("+", &self.to)].into_iter().flatten().collect()
    }
}

/// The revision of a template to restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RevertTemplate {
    /// The revision, or at least its first six digits.
    pub revision: String,
}

/// Whether a template is retired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RetireTemplate {
    /// Whether to refuse new spaces.
    pub retired: bool,
}

/// A value that templates refer to as `${{ .var.NAME }}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Variable {
    /// The variable's identifier.
    pub id: String,
    /// Its name.
    pub name: String,
    /// A description for admins.
    pub description: String,
    /// The zones in which it applies; empty for all.
    pub zones: Vec<String>,
    /// Whether it is a secret, whose value is never shown.
    pub secret: bool,
    /// Its value; null for a secret.
    pub value: Option<String>,
    /// Fields with concurrent values.
    pub conflicts: Vec<Conflict>,
    /// The effects of the change on existing spaces, in sentences. Only the response to a new value has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<String>,
}

/// All variables.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Variables {
    /// The variables, sorted by name.
    pub variables: Vec<Variable>,
}

/// The new value of a variable.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct SetVariable {
    /// The value. Only with `exists: true` may it be left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// Whether it is a secret. Its value is encrypted and never shown again. If left out, a secret stays one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<bool>,
    /// With `false`, an existing variable of this name and zones is not replaced. With `true`, a missing one is not created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exists: Option<bool>,
    /// The zones in which it applies; empty for all.
    #[serde(default)]
    pub zones: Vec<String>,
    /// A description for admins. If left out, it stays as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
}
