//! Finds the changes of a JSON schema that break a client.

use serde_json::{Value, json};

use super::{entries, items};

/// How deep schemas are compared. This ends the comparison of recursive ones.
const MAX_DEPTH: usize = 8;

/// The side that writes a value.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Writer {
    Client,
    Server,
    Either,
}

/// Two documents with schemas, in which references are resolved.
pub(super) struct Comparison<'a> {
    pub(super) old: &'a Value,
    pub(super) new: &'a Value,
    pub(super) writer: Writer,
}

impl Comparison<'_> {
    /// Returns what the new schema lacks of the old one.
    pub(super) fn faults(&self, place: &str, old: &Value, new: &Value) -> Vec<String> {
        if place.matches('/').count() > MAX_DEPTH {
            return Vec::new();
        }
        let (old, new) = (forms(self.old, old), forms(self.new, new));
        let is_null = |form: &Value| form["type"] == "null";
        let mut faults = Vec::new();
        if self.writer == Writer::Server && new.iter().any(is_null) && !old.iter().any(is_null) {
            faults.push(format!("{place} can now be null"));
        }
        for old in old.iter().filter(|form| self.writer != Writer::Server || !is_null(form)) {
            let same_type = new.iter().filter(|new| new["type"] == old["type"]);
            let closest = same_type.map(|new| self.of_form(place, old, new)).min_by_key(Vec::len);
            faults.extend(closest.unwrap_or(vec![format!("{place} is no longer {}", old["type"])]));
        }
        faults
    }

    fn of_form(&self, place: &str, old: &Value, new: &Value) -> Vec<String> {
        let mut faults = Vec::new();
        let lists = |list: &Value, value: &Value| items(list).any(|item| item == value);
        for (name, field) in entries(&old["properties"]) {
            let place = format!("{place}/{name}");
            let Some(now) = new["properties"].get(name) else {
                faults.push(format!("{place} is gone"));
                continue;
            };
            faults.extend(self.faults(&place, field, now));
            // Deprecated fields are always sent, but a new client must not require them.
            let is_sent = lists(&new["required"], &json!(name)) || now["deprecated"] == true;
            if self.writer == Writer::Server && lists(&old["required"], &json!(name)) && !is_sent {
                faults.push(format!("{place} can now be missing"));
            }
        }
        if self.writer == Writer::Client {
            let added = items(&new["required"]).filter(|name| !lists(&old["required"], name));
            faults.extend(added.map(|name| format!("{place} now requires {name}")));
        }
        if new.get("enum").is_some() {
            let gone = items(&old["enum"]).filter(|value| !lists(&new["enum"], value));
            faults.extend(gone.map(|value| format!("{place} can no longer be {value}")));
        }
        for inner in ["items", "additionalProperties"] {
            if old[inner].is_object() {
                faults.extend(self.faults(&format!("{place}/*"), &old[inner], &new[inner]));
            }
        }
        faults
    }
}

/// Returns the alternatives of a schema, each with one type and without a reference at its top.
fn forms(document: &Value, schema: &Value) -> Vec<Value> {
    let of_all = |key| items(&schema[key]).flat_map(|part| forms(document, part));
    if let Some(reference) = schema["$ref"].as_str() {
        // The description of `0fe145f` has a reference without a target.
        document.pointer(&reference[1..]).map_or(Vec::new(), |target| forms(document, target))
    } else if schema.get("allOf").is_some() {
        let parts: Vec<_> = of_all("allOf").collect();
        let fields = parts.iter().flat_map(|part| entries(&part["properties"]));
        let fields: Value = fields.map(|(name, field)| (name, field.clone())).collect();
        let required: Vec<_> = parts.iter().flat_map(|part| items(&part["required"])).collect();
        vec![json!({"type": "object", "properties": fields, "required": required})]
    } else if schema.get("oneOf").or(schema.get("anyOf")).is_some() {
        of_all("oneOf").chain(of_all("anyOf")).collect()
    } else if schema["type"].is_array() {
        let with_type = |kind: &Value| {
            let mut form = schema.clone();
            form["type"] = kind.clone();
            form
        };
        items(&schema["type"]).map(with_type).collect()
    } else {
        vec![schema.clone()]
    }
}

#[test]
fn each_kind_of_breaking_change_is_found() {
    let field = |schema: Value| json!({"type": "object", "properties": {"a": schema}});
    let text = || field(json!({"type": "string"}));
    let required = json!({"type": "object", "properties": text()["properties"], "required": ["a"]});
    let choice = |values: Value| field(json!({"type": "string", "enum": values}));
    for (writer, old, new, expected) in [
        (Writer::Either, text(), json!({"type": "object"}), "/a is gone"),
        (Writer::Either, text(), field(json!({"type": "integer"})), "/a is no longer \"string\""),
        (Writer::Either, choice(json!(["x"])), choice(json!(["y"])), "/a can no longer be \"x\""),
        (Writer::Client, text(), required.clone(), " now requires \"a\""),
        (Writer::Server, required, text(), "/a can now be missing"),
        (Writer::Server, text(), field(json!({"type": ["string", "null"]})), "/a can now be null"),
    ] {
        let comparison = Comparison { old: &old, new: &new, writer };
        assert_eq!(comparison.faults("", &old, &new), [expected]);
        assert_eq!(comparison.faults("", &old, &old), [""; 0]);
    }
}
