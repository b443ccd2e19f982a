//! Merges the environment variables of layers by name, and fills in their values.

use std::collections::BTreeMap;

use crate::{
    layer::Layer,
    report::Omissions,
    variables::{self, Late, Scope, Variables},
};

/// Returns the variables that layers add to a container, and adds them to `container`.
pub(super) fn of_container(
    layers: &[&Layer],
    container: &mut Variables,
    scope: Scope<'_>,
    omissions: &mut Omissions,
) -> Variables {
    let mut added = Variables::new();
    for layer in layers {
        let mut omit =
            |name: &str, why: &str| omissions.add(&layer.source, &format!("variable {name}"), why);
        let files = scope.resolve_file(&layer.files, &mut omit);
        let files: Vec<_> =
            files.into_iter().map(|(name, value)| (name, Late::Literal(value))).collect();
        for (name, late) in files.iter().chain(&layer.environment) {
            match (Scope { container: Some(container), ..scope }).resolve(late) {
                Ok(Some(value)) => match variables::check(name, &value) {
                    Ok(()) => {
                        container.insert(name.clone(), value.clone());
                        added.insert(name.clone(), value);
                    }
                    Err(why) => omit(name, why),
                },
                Ok(None) => {}
                Err(why) => omit(name, &why),
            }
        }
    }
    added
}

/// Returns the merged `remoteEnv`.
pub(super) fn of_terminals(
    layers: &[&Layer],
    scope: Scope<'_>,
    omissions: &mut Omissions,
) -> BTreeMap<String, Option<String>> {
    let mut merged = BTreeMap::new();
    for layer in layers {
        for (name, value) in &layer.remote_environment {
            let value = value.as_ref().map(|value| scope.substitute(value));
            match variables::check(name, value.as_deref().unwrap_or_default()) {
                Ok(()) => drop(merged.insert(name.clone(), value)),
                Err(why) => omissions.add(&layer.source, &format!("remoteEnv: {name}"), why),
            }
        }
    }
    merged
}
