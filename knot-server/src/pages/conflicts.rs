//! Fields with concurrent values, from which users choose one.

/// A field with conflicting values.
#[derive(Clone, Debug)]
pub struct Conflict {
    /// The field's key.
    pub field: String,
    /// The field's name for users.
    pub label: String,
    /// The values. The first one applies.
    pub values: Vec<ConflictingValue>,
}

/// One of the values of a conflict.
#[derive(Clone, Debug)]
pub struct ConflictingValue {
    /// The value, as text; empty for none.
    pub value: String,
    /// Name of the author.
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
        !matches!(self.field.as_str(), "template_heads" | "variables_seen" | "created")
    }

    /// Returns the names of the authors, as the subject of a sentence.
    pub(super) fn authors(&self) -> String {
        let mut names: Vec<_> = self.values.iter().map(|value| value.author.as_str()).collect();
        names.sort_unstable();
        names.dedup();
        names.join(" and ")
    }

    /// Returns the values, each with whether it differs from those before it. Secrets all look alike.
    pub(super) fn options(&self) -> impl Iterator<Item = (&ConflictingValue, bool)> {
        self.values.iter().enumerate().map(|(at, one)| {
            (one, self.values.iter().take(at).all(|earlier| earlier.value != one.value))
        })
    }
}
