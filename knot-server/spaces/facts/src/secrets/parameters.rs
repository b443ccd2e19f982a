//! Binds the secret parameters of a space to the ownership under which they were set.
//!
//! A change of owner clears them. But an older server does not, and a concurrent edit or a revert can bring one back. So
//! each use asks the space's history: a sealed value is unique, and belongs to the ownership that first stored it.

use std::collections::{BTreeMap, HashMap, HashSet};

use knot_core::{
    doc::history::Change,
    id::Author,
    model::{Ownership, ParameterKind, Space, Template},
    replica::{Doc, HistoryError, Replica},
    schema::{Edit, FieldValue as _, Scalar},
};
use knot_rights::grants_hold;
use knot_templates::template_file::notation::is_sealed;

use crate::failure::Failure;

/// The stored value of a secret parameter that was cleared. It lets the space start, even if the parameter is required.
pub const CLEARED: &str = "";
/// How often to check a space whose parameters keep changing.
const MAX_CHECKS: usize = 4;

/// The sealed values that were set under the current ownership of a space.
#[derive(Debug, Default)]
pub struct OwnValues(HashSet<String>);

impl OwnValues {
    /// Reads the values from the history of a live or deleted space.
    ///
    /// # Errors
    /// The history cannot be read.
    pub async fn read(replica: &Replica, space: &Doc<Space>) -> Result<Self, HistoryError> {
        if !grants_hold(replica, space) {
            return Ok(Self::default());
        }
        let (history, ownership) = (replica.history(space.id()).await?, space.ownership);
        let find = move || history.page(None, usize::MAX).map(|all| Self::among(all, ownership));
        Ok(tokio::task::spawn_blocking(find).await.map_err(|_| HistoryError::Stopped)??)
    }

    /// Returns whether a stored value is the secret of another ownership.
    pub fn excludes(&self, value: &str) -> bool {
        is_sealed(value) && !self.0.contains(value)
    }

    fn among(newest_first: Vec<Change>, current: Ownership) -> Self {
        let (mut after, mut first) = (HashMap::new(), HashMap::new());
        for Change { hash, parents, fields, .. } in newest_first.into_iter().rev() {
            let written = fields.iter().find(|(key, _)| key == Space::ownership.key());
            let ownership: Ownership = written
                .and_then(|(_, value)| Ownership::from_scalar(value))
                .or_else(|| parents.iter().filter_map(|parent| after.get(parent).copied()).max())
                .unwrap_or_default();
            after.insert(hash, ownership);
            for (_, value) in fields {
                if let Scalar::Text(value) = value
                    && is_sealed(&value)
                {
                    first.entry(value).or_insert(ownership);
                }
            }
        }
        first.retain(|_, ownership| *ownership == current);
        Self(first.into_keys().collect())
    }
}

/// Returns the parameters of a space, with those of other ownerships cleared.
///
/// # Errors
/// The history cannot be read.
pub async fn usable(
    replica: &Replica,
    space: &Doc<Space>,
) -> Result<BTreeMap<String, String>, HistoryError> {
    let mut values = space.parameters.clone();
    if !values.iter().any(|(name, value)| is_sealed(value) || !rivals(space, name).is_empty()) {
        return Ok(values);
    }
    let own = OwnValues::read(replica, space).await?;
    for (name, value) in &mut values {
        if *value == CLEARED || own.excludes(value) {
            // The owner's value may have lost against a concurrent one.
            let rival = rivals(space, name).into_iter().find(|rival| !own.excludes(rival));
            rival.unwrap_or(CLEARED).clone_into(value);
        }
    }
    Ok(values)
}

/// Returns whether a start gives a space the value of a secret parameter.
pub fn are_given(space: &Space) -> bool {
    !space.is_apart() && space.parameters.values().any(|value| is_sealed(value))
}

/// Clears all secret parameters of a space.
pub fn clear(edit: &mut Edit<'_, Space>) {
    for (name, value) in edit.parameters.clone() {
        if is_sealed(&value) {
            edit.put(Space::parameters, &name, CLEARED.to_owned());
        }
    }
}

/// Stores the [`usable`] parameters of a space, except for those that have changed since it was read.
pub fn correct(edit: &mut Edit<'_, Space>, read: &Space, usable: BTreeMap<String, String>) {
    for (name, value) in usable {
        let before = read.parameters.get(&name);
        if before != Some(&value) && before == edit.parameters.get(&name) {
            edit.put(Space::parameters, &name, value);
        }
    }
}

/// Returns the names of the secret parameters that were cleared, and not set again.
pub fn cleared(space: &Space, template: &Template) -> Vec<String> {
    let mut declared = template.declared();
    declared.retain(|name, parameter| {
        parameter.kind == ParameterKind::Secret
            && space.parameters.get(name).is_some_and(|value| value == CLEARED)
    });
    declared.into_keys().collect()
}

/// Clears the parameters of other ownerships, and returns a state of the space that has none.
pub async fn settle(replica: &Replica, space: &Doc<Space>) -> Result<Doc<Space>, Failure> {
    let (id, mut space) = (space.id(), space.clone());
    for _ in 0..MAX_CHECKS {
        let usable = usable(replica, &space).await?;
        if usable == space.parameters {
            return Ok(space);
        }
        let corrected = replica.edit(id, Author::Server(replica.me()), move |edit| {
            correct(edit, &space, usable);
            Ok(())
        });
        corrected.await?;
        space = replica.get(id).ok_or_else(|| Failure("the space was deleted".to_owned()))?;
    }
    Err(Failure("the secret parameters keep changing: start the space again".to_owned()))
}

/// Returns the sealed ones among the concurrent values of a parameter.
fn rivals<'a>(space: &'a Doc<Space>, name: &str) -> Vec<&'a str> {
    let conflict =
        space.conflicts().filter(|(key, _)| key.strip_prefix("parameters/") == Some(name));
    let sealed =
        conflict.flat_map(|(_, values)| values.iter()).filter_map(|one| match &one.value {
            Scalar::Text(value) if is_sealed(value) => Some(value.as_str()),
            _ => None,
        });
    sealed.collect()
}
