//! The error for a template file that cannot be applied.

use serde::Serialize;

/// An invalid template file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub struct InvalidFile {
    /// What is wrong, and where.
    pub detail: String,
    /// The location of the error, if it has one.
    pub location: Option<SourceLocation>,
}

impl InvalidFile {
    /// Returns an error without a location.
    pub(super) fn new(detail: impl Into<String>) -> Self {
        Self { detail: detail.into(), location: None }
    }
}

/// The location of an error in an uploaded file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct SourceLocation {
    /// The line, starting at 1.
    pub line: u64,
    /// The column, starting at 1.
    pub column: u64,
    /// The top-level field that contains the error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
}
