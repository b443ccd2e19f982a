//! Writes a complete template into its document.

use knot_core::{model::Template, schema::Edit};

/// Writes all fields of a template. Fields that already have the value do not change; conflicts are
/// resolved.
pub(super) fn put(edit: &mut Edit<'_, Template>, mut wanted: Template) {
    let mut current: Template = (**edit).clone();
    // A feature that this version does not know stays, as does the field that needs it.
    current.needs.retain(|need| Template::FEATURES.contains(&need.as_str()));
    wanted.needs = wanted.needed_features();
    Template::overwrite(edit, &current, wanted);
}
