//! The error type of operations whose failure users read in a record.

use knot_core::with_causes;

/// A failed operation, with a message for the user.
pub(super) struct Failure(pub(super) String);

impl<E: std::error::Error> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(with_causes(&error))
    }
}
