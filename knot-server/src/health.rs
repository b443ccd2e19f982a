//! The health of this server and of its cluster.
//!
//! Each server checks its own [`Readiness`], and publishes the result in its [`Vitals`]. From these and
//! the replicated data, any server builds an [`Overview`] and explains what is wrong in [`Finding`]s.

mod findings;
mod overview;
mod readiness;
mod vitals;

pub use findings::{Finding, Severity};
pub use overview::{Contact, Overview, ServerOverview, Zone};
pub(crate) use readiness::Debounce;
pub use readiness::{Check, Fault, Health, Readiness};
pub use vitals::{Disk, Vitals};
pub(crate) use vitals::{set_drained, was_drained};

/// Formats a number with its noun, such as `1 space` or `3 spaces`.
pub fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
