//! Conflicts as pages show them.

use knot_core::{
    replica::Doc,
    schema::{Entity, Scalar},
};
use serde_json::Value;

use crate::{
    access::{
        App, Caller, Lookup,
        lookup::template_names,
        permissions::{self, SpaceAction},
    },
    api::{display, templates::file::notation, types},
    pages::{Conflict, ConflictingValue, ListedConflict},
};

/// Maximum number of conflicts in a list. The next ones appear when these are resolved.
const MAX_LISTED: usize = 5;

/// Returns a field with conflicting values as pages show it.
pub(super) fn conflict(types::Conflict { field, values }: types::Conflict) -> Conflict {
    let show = |types::ConflictValue { value, author, time }| {
        let value = match value {
            Value::String(text) => Scalar::Text(text),
            Value::Bool(value) => Scalar::Bool(value),
            other => other.as_i64().map_or(Scalar::Null, Scalar::Int),
        };
        ConflictingValue { value: notation::text(&field, &value), author, time }
    };
    Conflict {
        values: values.into_iter().map(show).collect(),
        label: notation::label(&field),
        field,
    }
}

/// Returns the first conflicts of the templates and spaces that a caller may see.
pub(super) fn first(app: &App, caller: &Caller) -> Vec<ListedConflict> {
    let (templates, names) = template_names(app);
    let templates = templates.iter().filter(|one| permissions::may_use_template(caller, one));
    let of_templates = templates.flat_map(|template| {
        open(app, template).map(|conflict| ListedConflict {
            name: names.of(template.id().uuid()).unwrap_or_default().to_owned(),
            path: format!("/templates/{}", template.id()),
            may_resolve: permissions::may_write_templates(caller),
            conflict,
        })
    });
    let lookup = Lookup::new(app);
    let spaces = lookup.spaces_of(caller);
    let of_spaces = spaces.iter().flat_map(|space| {
        open(app, space).map(|conflict| ListedConflict {
            name: lookup.space_name(space),
            path: format!("/spaces/{}", space.id()),
            may_resolve: permissions::may(caller, space, SpaceAction::Edit),
            conflict,
        })
    });
    of_templates.chain(of_spaces).take(MAX_LISTED).collect()
}

fn open<E: Entity>(app: &App, doc: &Doc<E>) -> impl Iterator<Item = Conflict> {
    display::conflicts(app, doc).into_iter().map(conflict).filter(Conflict::needs_choice)
}
