//! The fields that merge by line, and the lines on which two of their values clash.

use knot_api::TextPart;
use knot_core::{
    lines::{Part, merge_lines},
    model::Template,
    schema::Scalar,
};

/// The keys whose values merge by line.
pub(super) const KEYS: [&str; 6] = [
    Template::startup_script.key(),
    Template::shutdown_script.key(),
    Template::backup_before.key(),
    Template::backup_after.key(),
    Template::job.key(),
    Template::readme.key(),
];

/// Returns a field's key if the field merges by line.
pub(crate) fn key(field: &str) -> Option<&'static str> {
    KEYS.into_iter().find(|key| *key == field)
}

/// Returns the text of a value; empty for none.
pub(super) fn of(value: &Scalar) -> &str {
    match value {
        Scalar::Text(text) => text,
        Scalar::Null | Scalar::Bool(_) | Scalar::Int(_) => "",
    }
}

/// Returns the parts of a text that needs a choice. If no lines overlap, the merge was not accepted:
/// then everything between the first and the last difference is one choice.
///
/// That is the case if the merged text would be invalid.
pub(super) fn parts(base: &str, mine: &str, theirs: &str) -> Vec<TextPart> {
    let overlap = merge_lines(base, mine, theirs).and_then(|_| merge_lines("", mine, theirs)).err();
    let part = |part| match part {
        Part::Merged(merged) => TextPart::Merged { merged },
        Part::Clash { mine, theirs } => TextPart::Clash { mine, theirs },
    };
    overlap.into_iter().flat_map(|overlap| overlap.parts).map(part).collect()
}
