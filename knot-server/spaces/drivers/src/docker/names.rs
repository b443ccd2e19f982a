//! The names of containers.

use knot_reconciler::drivers::{InstanceSpec, Labels};

pub(super) fn name(spec: &InstanceSpec, labels: &Labels) -> String {
    format!("knot-{}{}", spec.slug(40), end_of_name(labels))
}

/// Returns whether knot can have given this name to the container of an instance.
pub(super) fn is_name_of(labels: &Labels, name: &str) -> bool {
    name.trim_start_matches('/').starts_with("knot-") && name.ends_with(&end_of_name(labels))
}

fn end_of_name(Labels { space, generation, .. }: &Labels) -> String {
    let space = space.simple().to_string();
    format!("-{}-{}-{}", space.get(24..).unwrap_or(&space), generation.term, generation.n)
}
