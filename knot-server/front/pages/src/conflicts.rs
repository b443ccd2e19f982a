//! Fields with concurrent values, from which users choose one.

use std::collections::BTreeSet;

use knot_core::schema::Scalar;
use knot_facts::indexes::Among;
use knot_server_rules::templates::texts;
use knot_server_state::{
    access::{
        Caller, Lookup,
        lookup::template_names,
        permissions::{self, SpaceAction},
    },
    app::App,
    display,
};
use knot_templates::template_file::notation;
use serde_json::Value;

/// A field with conflicting values.
#[derive(Clone, Debug)]
pub struct Conflict {
    /// The field's key.
    pub field: String,
    /// The field's name for users.
    pub label: String,
    /// The values. The first one applies. The last one may be a proposal that merges the others.
    pub values: Vec<ConflictingValue>,
}

/// One of the values of a conflict.
#[derive(Clone, Debug)]
pub struct ConflictingValue {
    /// The value, as text; empty for none.
    pub value: String,
    /// Name of the author; empty for a proposal.
    pub author: String,
    /// Time of the edit, in RFC 3339 format, by the clock of the server that accepted it.
    pub time: String,
}

/// A conflict in a list of several templates and spaces.
#[derive(Clone, Debug)]
pub struct ListedConflict {
    /// The name of the template or space.
    pub name: String,
    /// The path of its page, which is also its path in the API.
    pub path: String,
    /// Whether the user may choose a value.
    pub may_resolve: bool,
    /// The field with its values.
    pub conflict: Conflict,
}

impl Conflict {
    /// Returns whether users set the field. Servers also note in a space what its last start has seen.
    pub fn needs_choice(&self) -> bool {
        !matches!(self.field.as_str(), "template_heads" | "variables_seen")
    }

    /// Returns the names of the authors, as the subject of a sentence.
    pub(super) fn authors(&self) -> String {
        let mut names: Vec<_> = self.values.iter().map(|value| value.author.as_str()).collect();
        names.retain(|name| !name.is_empty());
        names.sort_unstable();
        names.dedup();
        names.join(" and ")
    }

    /// Returns the lines of a value, each with whether another value lacks it.
    pub(super) fn lines<'a>(&self, value: &'a ConflictingValue) -> Vec<(&'a str, bool)> {
        let all: Vec<BTreeSet<_>> =
            self.values.iter().map(|one| one.value.lines().collect()).collect();
        let differs = |line| all.iter().any(|lines| !lines.contains(line));
        value.value.lines().map(|line| (line, differs(line))).collect()
    }

    /// Returns whether a value has several lines.
    pub(super) fn is_text(&self) -> bool {
        self.values.iter().any(|one| one.value.trim_end().contains('\n'))
    }

    /// Returns the values, each with whether it differs from those before it. Secrets all look alike.
    pub(super) fn options(&self) -> impl Iterator<Item = (&ConflictingValue, bool)> {
        self.values.iter().enumerate().map(|(at, one)| {
            (one, self.values.iter().take(at).all(|earlier| earlier.value != one.value))
        })
    }
}

/// Maximum number of conflicts in a list. The next ones appear when these are resolved.
const MAX_LISTED: usize = 5;

/// Returns a field with conflicting values as pages show it.
pub(super) fn conflict(conflict: knot_api::Conflict) -> Conflict {
    let knot_api::Conflict { field, values, proposal } = conflict;
    let show = |knot_api::ConflictValue { value, author, time }| {
        let value = match value {
            Value::String(text) => Scalar::Text(text),
            Value::Bool(value) => Scalar::Bool(value),
            other => other.as_i64().map_or(Scalar::Null, Scalar::Int),
        };
        ConflictingValue { value: notation::text(&field, &value), author, time }
    };
    let proposal = proposal.map(|value| ConflictingValue {
        value,
        author: String::new(),
        time: String::new(),
    });
    Conflict {
        values: values.into_iter().map(show).chain(proposal).collect(),
        label: notation::label(&field),
        field,
    }
}

/// Returns the first conflicts of the templates and spaces that a caller may see.
pub(super) async fn first(app: &App, caller: &Caller) -> Vec<ListedConflict> {
    let (templates, names) = template_names(app);
    let mut listed = Vec::new();
    for template in templates.iter().filter(|one| permissions::may_use_template(caller, one)) {
        let mut conflicts = display::conflicts(app, template);
        conflicts.truncate(MAX_LISTED.saturating_sub(listed.len()));
        texts::propose(app, template, &mut conflicts).await;
        listed.extend(open(conflicts).map(|conflict| ListedConflict {
            name: names.of(template.id().uuid()).unwrap_or_default().to_owned(),
            path: format!("/templates/{}", template.id()),
            may_resolve: permissions::may_write_templates(caller),
            conflict,
        }));
    }
    let lookup = Lookup::new(app);
    let spaces = Vec::from_iter(lookup.visible(caller, Among::Conflicted));
    let of_spaces = spaces.iter().flat_map(|space| {
        open(display::conflicts(app, space)).map(|conflict| ListedConflict {
            name: lookup.space_name(space),
            path: format!("/spaces/{}", space.id()),
            may_resolve: permissions::may(caller, space, SpaceAction::Edit),
            conflict,
        })
    });
    listed.into_iter().chain(of_spaces).take(MAX_LISTED).collect()
}

fn open(conflicts: Vec<knot_api::Conflict>) -> impl Iterator<Item = Conflict> {
    conflicts.into_iter().map(conflict).filter(Conflict::needs_choice)
}
