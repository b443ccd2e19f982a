//! Fields that several users changed at the same time.

/// A field with conflicting values.
#[derive(Clone, Debug)]
pub struct Conflict {
    /// The field's name.
    pub field: String,
    /// The values. The first one applies.
    pub values: Vec<ConflictingValue>,
}

/// One of the values of a conflict.
#[derive(Clone, Debug)]
pub struct ConflictingValue {
    /// The value, as text.
    pub value: String,
    /// Name of the author.
    pub author: String,
    /// Time of the edit, in RFC 3339 format, by the clock of the server that accepted it.
    pub time: String,
}
