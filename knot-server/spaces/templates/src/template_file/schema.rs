//! The published schema of template files (JSON Schema 2020-12), generated from [`Form`].

use knot_core::model::{Persist, PullPolicy};
use serde_json::{Map, Value, json};
use utoipa::{PartialSchema as _, ToSchema as _};

use super::form::Form;
use crate::Platform;

/// Returns the schema, for editors and other programs. It suggests `icons` for the field `icon`.
pub fn schema(icons: &[&str]) -> Value {
    let mut parts = Vec::new();
    Form::schemas(&mut parts);
    let mut definitions = Map::new();
    for (name, part) in parts {
        definitions.insert(name, serde_json::to_value(part).unwrap_or_default());
    }
    let mut schema = serde_json::to_value(Form::schema()).unwrap_or_default();
    if let Value::Object(schema) = &mut schema {
        schema.insert("$schema".to_owned(), json!("https://json-schema.org/draft/2020-12/schema"));
        schema.insert("title".to_owned(), json!("knot template"));
        schema.insert("$defs".to_owned(), Value::Object(definitions));
    }
    if let Some(Value::Object(platform)) = schema.pointer_mut("/properties/platform") {
        platform.insert("enum".to_owned(), json!(Platform::ALL.map(Platform::as_str)));
    }
    if let Some(Value::Object(pull)) = schema.pointer_mut("/properties/pull") {
        let policies = [PullPolicy::Always, PullPolicy::Missing, PullPolicy::Never];
        pull.insert("type".to_owned(), json!("string"));
        pull.insert("enum".to_owned(), json!(policies));
    }
    if let Some(Value::Object(persist)) = schema.pointer_mut("/properties/persist") {
        persist.insert("type".to_owned(), json!("string"));
        persist.insert("enum".to_owned(), json!([Persist::All, Persist::Volumes]));
    }
    if let Some(Value::Object(groups)) = schema.pointer_mut("/properties/groups") {
        groups.insert("type".to_owned(), json!(["array", "string", "null"]));
    }
    if let Some(Value::Object(icon)) = schema.pointer_mut("/properties/icon") {
        icon.insert("examples".to_owned(), json!(icons));
    }
    let days = json!({ "^[A-Za-z]{2}": { "type": ["string", "boolean", "null"] } });
    for (pointer, patterns) in [("", json!({ "^x-": {} })), ("/$defs/Schedule", days)] {
        if let Some(Value::Object(section)) = schema.pointer_mut(pointer) {
            section.insert("patternProperties".to_owned(), patterns);
        }
    }
    make_references_local(&mut schema);
    schema
}

/// Changes references to the API's components into references within the schema.
fn make_references_local(value: &mut Value) {
    match value {
        Value::Object(map) => {
            if let Some(Value::String(to)) = map.get_mut("$ref")
                && let Some(name) = to.strip_prefix("#/components/schemas/")
            {
                *to = format!("#/$defs/{name}");
            }
            map.values_mut().for_each(make_references_local);
            lift_description(map);
        }
        Value::Array(list) => list.iter_mut().for_each(make_references_local),
        _ => {}
    }
}

/// Moves the description of an optional field from its `oneOf` to the field itself, where editors
/// expect it.
fn lift_description(map: &mut Map<String, Value>) {
    let Some(Value::Array(forms)) = map.get_mut("oneOf") else { return };
    let is_optional = forms.iter().any(|form| *form == json!({ "type": "null" }));
    let described = forms
        .iter_mut()
        .filter(|_| is_optional)
        .find_map(|form| form.as_object_mut().and_then(|form| form.remove("description")));
    if let Some(description) = described {
        map.insert("description".to_owned(), description);
    }
}
