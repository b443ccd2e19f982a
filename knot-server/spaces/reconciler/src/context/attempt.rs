//! Tells the failures that another attempt may mend from those that it cannot.

use knot_facts::failure::Failure;

/// An attempt to start a helper, or to transfer files, has failed.
pub(crate) enum AttemptError {
    /// Another attempt may succeed.
    Interrupted(String),
    /// Another attempt would fail too, for example because the disk is full.
    Failed(String),
}

impl From<Failure> for AttemptError {
    fn from(Failure(why): Failure) -> Self {
        Self::Interrupted(why)
    }
}
