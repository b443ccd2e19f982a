//! Changes to parts of a resource. They apply to its JSON form, so users and groups share this code,
//! and so do all the ways in which providers write the same change.

use serde_json::{Map, Value};

use super::filter::{Filter, Path, get};

/// The effect of an operation on the attribute at its path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    Add,
    Replace,
    Remove,
}

/// Why a change is not possible, with the name that SCIM gives to the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PatchError {
    pub(super) kind: &'static str,
    pub(super) detail: &'static str,
}

const INVALID_SYNTAX: PatchError = PatchError {
    kind: "invalidSyntax",
    detail: "expected `Operations`, each with `op` (add, replace or remove), `path` and `value`",
};
const INVALID_PATH: PatchError =
    PatchError { kind: "invalidPath", detail: "this server does not support the path" };

/// Applies a patch to a resource.
///
/// # Errors
/// The patch is not valid.
pub(super) fn apply(resource: &mut Map<String, Value>, patch: &Value) -> Result<(), PatchError> {
    let operations = patch.as_object().and_then(|patch| get(patch, "Operations")?.as_array());
    for operation in operations.ok_or(INVALID_SYNTAX)? {
        let operation = operation.as_object().ok_or(INVALID_SYNTAX)?;
        let name = get(operation, "op").and_then(Value::as_str).unwrap_or_default();
        let operator = match name.to_ascii_lowercase().as_str() {
            "add" => Operator::Add,
            "replace" => Operator::Replace,
            "remove" => Operator::Remove,
            _ => return Err(INVALID_SYNTAX),
        };
        let value = get(operation, "value").cloned();
        match (get(operation, "path"), value) {
            (Some(path), value) => {
                let path = path.as_str().and_then(Path::parse).ok_or(INVALID_PATH)?;
                change(resource, operator, &path, value)?;
            }
            // The value contains the attributes to change, or their paths.
            (None, Some(Value::Object(values))) if operator != Operator::Remove => {
                for (path, value) in values {
                    let path = Path::parse(&path).ok_or(INVALID_PATH)?;
                    change(resource, operator, &path, Some(value))?;
                }
            }
            (None, _) => return Err(INVALID_SYNTAX),
        }
    }
    Ok(())
}

fn change(
    resource: &mut Map<String, Value>,
    operator: Operator,
    path: &Path,
    value: Option<Value>,
) -> Result<(), PatchError> {
    let name = stored_name(resource, &path.attribute);
    let Path { filter, part, .. } = path;
    match (filter, part) {
        (None, None) => match operator {
            Operator::Remove => remove(resource, &name, value),
            Operator::Add => add(resource, name, value.ok_or(INVALID_SYNTAX)?),
            Operator::Replace => {
                resource.insert(name, value.ok_or(INVALID_SYNTAX)?);
            }
        },
        (None, Some(part)) => {
            let attribute = resource.entry(name).or_insert_with(|| Map::new().into());
            let elements = match attribute {
                Value::Array(elements) => elements.iter_mut().collect(),
                attribute => vec![attribute],
            };
            elements.into_iter().try_for_each(|one| set_part(one, operator, part, &value))?;
        }
        (Some(filter), part) => {
            let attribute = resource.entry(name).or_insert_with(|| Value::Array(Vec::new()));
            let Value::Array(elements) = attribute else { return Err(INVALID_PATH) };
            change_elements(elements, operator, filter, part.as_deref(), value)?;
        }
    }
    Ok(())
}

/// Returns the name under which a resource has an attribute, whose name can be in another case.
fn stored_name(resource: &Map<String, Value>, name: &str) -> String {
    let stored = resource.keys().find(|key| key.eq_ignore_ascii_case(name));
    stored.map_or_else(|| name.to_owned(), String::clone)
}

fn add(resource: &mut Map<String, Value>, name: String, value: Value) {
    let Some(Value::Array(elements)) = resource.get_mut(&name) else {
        resource.insert(name, value);
        return;
    };
    let new = if let Value::Array(new) = value { new } else { vec![value] };
    for element in new {
        if !elements.iter().any(|old| is_same(old, &element)) {
            elements.push(element);
        }
    }
}

/// Removes an attribute. If there is a value, removes only these elements.
fn remove(resource: &mut Map<String, Value>, name: &str, value: Option<Value>) {
    match (resource.get_mut(name), value) {
        (Some(Value::Array(elements)), Some(Value::Array(removed))) => {
            elements.retain(|one| !removed.iter().any(|removed| is_same(one, removed)));
        }
        (Some(Value::Array(elements)), Some(removed)) if !removed.is_null() => {
            elements.retain(|one| !is_same(one, &removed));
        }
        _ => drop(resource.remove(name)),
    }
}

/// Returns whether two elements are the same member, address or other value.
fn is_same(a: &Value, b: &Value) -> bool {
    match (a.as_object(), b.as_object()) {
        (Some(a), Some(b)) => get(a, "value").is_some() && get(a, "value") == get(b, "value"),
        _ => a == b,
    }
}

fn change_elements(
    elements: &mut Vec<Value>,
    operator: Operator,
    filter: &Filter,
    part: Option<&str>,
    value: Option<Value>,
) -> Result<(), PatchError> {
    if operator == Operator::Remove && part.is_none() {
        elements.retain(|element| !filter.matches(element));
        return Ok(());
    }
    if !elements.iter().any(|element| filter.matches(element)) {
        match operator {
            // knot stores few attributes, and the rest of the patch may disable the user.
            Operator::Remove => return Ok(()),
            // Providers write the first value of a kind like this, too.
            Operator::Add | Operator::Replace => elements.push(filter.example().into()),
        }
    }
    for element in elements.iter_mut().filter(|element| filter.matches(element)) {
        match (part, &value) {
            (Some(part), value) => set_part(element, operator, part, value)?,
            (None, Some(Value::Object(parts))) => {
                parts.iter().try_for_each(|(part, value)| {
                    set_part(element, operator, part, &Some(value.clone()))
                })?;
            }
            (None, _) => return Err(INVALID_SYNTAX),
        }
    }
    Ok(())
}

fn set_part(
    element: &mut Value,
    operator: Operator,
    part: &str,
    value: &Option<Value>,
) -> Result<(), PatchError> {
    let Value::Object(element) = element else { return Err(INVALID_PATH) };
    let name = stored_name(element, part);
    match (operator, value) {
        (Operator::Remove, _) => drop(element.remove(&name)),
        (_, Some(value)) => drop(element.insert(name, value.clone())),
        (_, None) => return Err(INVALID_SYNTAX),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn patched(resource: Value, operations: Value) -> Result<Value, &'static str> {
        let mut resource = resource.as_object().unwrap().clone();
        let applied = apply(&mut resource, &json!({"Operations": operations}));
        applied.map(|()| resource.into()).map_err(|error| error.kind)
    }

    #[test]
    fn attributes_change_in_the_forms_that_providers_use() {
        let user = json!({"userName": "anna", "active": true, "displayName": "Anna"});
        let disabled = json!({"userName": "anna", "active": "False", "displayName": "Anna"});
        for operation in [
            json!({"op": "Replace", "path": "active", "value": "False"}),
            json!({"op": "replace", "value": {"active": "False"}}),
            json!({"op": "add", "path": "Active", "value": "False"}),
        ] {
            assert_eq!(patched(user.clone(), json!([operation])), Ok(disabled.clone()));
        }
        let renamed = json!([{"op": "replace", "value": {"name.familyName": "Berg"}}]);
        assert_eq!(patched(json!({}), renamed), Ok(json!({"name": {"familyName": "Berg"}})));
        let removed = json!([{"op": "remove", "path": "displayName"}]);
        assert_eq!(patched(user, removed), Ok(json!({"userName": "anna", "active": true})));
    }

    #[test]
    fn members_are_added_and_removed_one_by_one() {
        let members = |ids: &[&str]| {
            let members: Vec<_> = ids.iter().map(|id| json!({"value": id})).collect();
            json!({"displayName": "Staff", "members": members})
        };
        for (operation, left) in [
            (
                json!({"op": "Add", "path": "members", "value": [{"value": "c"}, {"value": "a"}]}),
                "abc",
            ),
            (json!({"op": "add", "value": {"members": [{"value": "c"}]}}), "abc"),
            (json!({"op": "remove", "path": "members[value eq \"a\"]"}), "b"),
            (json!({"op": "Remove", "path": "members", "value": [{"value": "a"}]}), "b"),
            (json!({"op": "replace", "path": "members", "value": [{"value": "c"}]}), "c"),
            (json!({"op": "replace", "value": {"displayName": "Staff"}}), "ab"),
        ] {
            let left: Vec<_> = left.split("").filter(|id| !id.is_empty()).collect();
            let result = patched(members(&["a", "b"]), json!([operation]));
            assert_eq!(result, Ok(members(&left)), "{operation}");
        }
    }

    #[test]
    fn an_element_that_a_filter_does_not_find_is_created() {
        let path = r#"emails[type eq "work"].value"#;
        let set = json!([{"op": "Replace", "path": path, "value": "a@example.org"}]);
        let created = json!({"emails": [{"type": "work", "value": "a@example.org"}]});
        assert_eq!(patched(json!({}), set), Ok(created));
        let remove = json!([{"op": "remove", "path": path}]);
        assert_eq!(patched(json!({}), remove), Ok(json!({"emails": []})));
    }

    #[test]
    fn invalid_patches_are_refused() {
        for (operations, kind) in [
            (json!({}), "invalidSyntax"),
            (json!([{"op": "move", "path": "a", "value": 1}]), "invalidSyntax"),
            (json!([{"op": "add", "path": "a"}]), "invalidSyntax"),
            (json!([{"op": "remove"}]), "invalidSyntax"),
            (json!([{"op": "add", "path": "a b", "value": 1}]), "invalidPath"),
            (json!([{"op": "add", "path": "a[b gt 1]", "value": 1}]), "invalidPath"),
        ] {
            assert_eq!(patched(json!({}), operations.clone()), Err(kind), "{operations}");
        }
    }
}
