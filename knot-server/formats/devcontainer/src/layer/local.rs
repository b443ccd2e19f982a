//! Reports each `${localEnv:NAME}` without a default in settings that are stored, which no secret fills.

use std::collections::BTreeSet;

use crate::{
    checkout::Place,
    node::Node,
    report::Omissions,
    shell::Budget,
    unset::{Unset, is_of_machine},
    variables::Scope,
};

/// Returns the names that the value of a property uses without a default.
pub(super) fn names(key: &str, value: &Node, place: &Place) -> BTreeSet<String> {
    let (unset, budget) = (Unset::default(), Budget::default());
    let scope = Scope::early(place, "", &budget).noting(&unset);
    match key {
        "customizations" => scope.substitute_for_editor(value),
        _ => scope.substitute_all(value),
    };
    unset.take()
}

/// Lists the variables of a property. If `is_omitted`, the value has an omission that shows them, and
/// a variable of the user's machine needs no other.
pub(super) fn report(
    source: &str,
    (key, value): (&str, &Node),
    is_omitted: bool,
    place: &Place,
    omissions: &mut Omissions,
) {
    for name in names(key, value, place).iter().filter(|it| !is_omitted || !is_of_machine(it)) {
        omissions.add(source, &format!("{key}: ${{localEnv:{name}}}"), &explain(name));
    }
}

/// Returns the cause and the remedy for a name.
pub(super) fn explain(name: &str) -> String {
    format!(
        "the variable {name} is empty, because secrets fill only commands and environment variables; \
         give it a default, as in ${{localEnv:{name}:value}}"
    )
}
