//! The page of the fields of templates, from their published schema.

use serde_json::Value;

use super::{escaped, table};

pub(super) fn page() -> String {
    let schema = knot_templates::template_file::schema(&[]);
    let introduction = "These are all fields of a [template](templates.md).";
    format!("{introduction} {}", section(&schema, &schema, ""))
}

/// Returns the fields of an object, and then a section for each that has fields itself.
fn section(schema: &Value, object: &Value, prefix: &str) -> String {
    let (mut rows, mut below) = (Vec::new(), String::new());
    let fields = object["properties"].as_object().unwrap();
    let mut fields = Vec::from_iter(fields);
    fields.sort_by_key(|(name, _)| *name);
    for (name, field) in fields {
        let path = format!("{prefix}{name}");
        let mut text = field["description"].as_str().unwrap().to_owned();
        if let Some(values) = field["enum"].as_array() {
            let values = Vec::from_iter(values.iter().filter_map(Value::as_str));
            text += &format!(" One of `{}`.", values.join("`, `"));
        }
        if let (Some(least), Some(most)) = (field.get("minimum"), field.get("maximum")) {
            text += &format!(" From {least} to {most}.");
        }
        if object["required"].as_array().is_some_and(|all| all.iter().any(|one| one == name)) {
            text += " Required.";
        }
        let own = forms(schema, field);
        let mut kinds = Vec::from_iter(own.iter().flat_map(|form| kinds(form)));
        kinds.sort_unstable();
        kinds.dedup();
        // YAML lets a string look like any scalar.
        if kinds == ["boolean", "number", "string"] {
            kinds = vec!["string"];
        }
        rows.push([format!("`{path}`"), kinds.join(", "), text]);

        let entries = own.iter().flat_map(|form| forms(schema, &form["additionalProperties"]));
        let entries = entries.map(|form| (form, format!("{path}.NAME")));
        for (form, path) in own.iter().map(|form| (*form, path.clone())).chain(entries) {
            if form["properties"].is_object() {
                below += &format!("## `{path}`\n\n{}", section(schema, form, &format!("{path}.")));
            }
        }
    }
    let paragraphs = object["description"].as_str().unwrap().split("\n\n");
    // The first paragraph of the whole schema only names it.
    let about: String =
        paragraphs.skip(prefix.is_empty().into()).map(|one| escaped(one) + "\n\n").collect();
    format!("{about}{}{below}", table(["Field", "Type", "Description"], rows))
}

/// Returns the alternatives of a schema, without references.
fn forms<'a>(schema: &'a Value, part: &'a Value) -> Vec<&'a Value> {
    match (part["$ref"].as_str(), part["oneOf"].as_array()) {
        (Some(target), _) => forms(schema, schema.pointer(target.trim_start_matches('#')).unwrap()),
        (_, Some(all)) => all.iter().flat_map(|one| forms(schema, one)).collect(),
        _ => vec![part],
    }
}

/// Returns the types of a schema, in the words of YAML.
fn kinds(form: &Value) -> Vec<&str> {
    let types = form["type"].as_array().map_or(vec![&form["type"]], |all| all.iter().collect());
    let types = types.into_iter().filter_map(Value::as_str).filter(|name| *name != "null");
    let word = |name| match name {
        "array" => "list",
        "object" => "map",
        "integer" => "number",
        name => name,
    };
    types.map(word).collect()
}
