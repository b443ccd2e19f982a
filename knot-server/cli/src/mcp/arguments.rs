//! The parameters of a tool. One table gives both their JSON schema and the check of a call's arguments.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::failure::Failure;

/// A parameter of a tool.
#[derive(Clone, Copy, Debug)]
pub(super) struct Parameter {
    name: &'static str,
    kind: Kind,
    is_required: bool,
    description: &'static str,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Text,
    /// A whole number, with its smallest and its largest value.
    Number(u64, u64),
    Switch,
    /// Texts by name.
    Texts,
}

impl Parameter {
    pub(super) const fn required(
        name: &'static str,
        kind: Kind,
        description: &'static str,
    ) -> Self {
        Self { name, kind, is_required: true, description }
    }

    pub(super) const fn optional(
        name: &'static str,
        kind: Kind,
        description: &'static str,
    ) -> Self {
        Self { name, kind, is_required: false, description }
    }

    fn schema(&self) -> Value {
        let description = self.description;
        match self.kind {
            Kind::Text => json!({ "type": "string", "description": description }),
            Kind::Number(min, max) => {
                json!({ "type": "integer", "minimum": min, "maximum": max, "description": description })
            }
            Kind::Switch => json!({ "type": "boolean", "description": description }),
            Kind::Texts => {
                json!({ "type": "object", "additionalProperties": { "type": "string" }, "description": description })
            }
        }
    }

    /// Returns what is expected instead, if a value does not fit.
    fn misfit(&self, value: &Value) -> Option<String> {
        let (fits, expected) = match self.kind {
            Kind::Text => (value.is_string(), "a string".to_owned()),
            Kind::Number(min, max) => (
                number(value).is_some_and(|n| (min..=max).contains(&n)),
                format!("a whole number from {min} to {max}"),
            ),
            Kind::Switch => (value.is_boolean(), "true or false".to_owned()),
            Kind::Texts => (
                value.as_object().is_some_and(|all| all.values().all(Value::is_string)),
                "an object of strings".to_owned(),
            ),
        };
        (!fits).then_some(expected)
    }
}

/// Models also write numbers as strings, and as `5.0`.
fn number(value: &Value) -> Option<u64> {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    text.trim().trim_end_matches(".0").parse().ok()
}

/// Returns the JSON schema of a tool's arguments.
pub(super) fn schema(parameters: &[Parameter]) -> Value {
    let properties: Map<_, _> =
        parameters.iter().map(|one| (one.name.to_owned(), one.schema())).collect();
    let required: Vec<_> =
        parameters.iter().filter(|one| one.is_required).map(|one| one.name).collect();
    json!({ "type": "object", "properties": properties, "required": required, "additionalProperties": false })
}

/// The arguments of a call, which fit the parameters of its tool.
#[derive(Debug)]
pub(super) struct Arguments(Map<String, Value>);

impl Arguments {
    pub(super) fn check(
        mut given: Map<String, Value>,
        parameters: &[Parameter],
    ) -> Result<Self, Failure> {
        given.retain(|_, value| !value.is_null());
        for (name, value) in &given {
            let Some(parameter) = parameters.iter().find(|one| one.name == name) else {
                let known = Vec::from_iter(parameters.iter().map(|one| one.name)).join(", ");
                return Err(Failure::usage(format!(
                    "unknown argument `{name}`: this tool has [{known}]"
                )));
            };
            if let Some(expected) = parameter.misfit(value) {
                return Err(Failure::usage(format!(
                    "invalid argument `{name}`: expected {expected}"
                )));
            }
        }
        match parameters.iter().find(|one| one.is_required && !given.contains_key(one.name)) {
            Some(one) => {
                Err(Failure::usage(format!("missing argument `{}`: {}", one.name, one.description)))
            }
            None => Ok(Self(given)),
        }
    }

    /// Returns a text; an empty one if it was left out.
    pub(super) fn text(&self, name: &str) -> &str {
        self.0.get(name).and_then(Value::as_str).unwrap_or_default()
    }

    /// Returns a text, unless it is empty.
    pub(super) fn given(&self, name: &str) -> Option<String> {
        Some(self.text(name).to_owned()).filter(|text| !text.is_empty())
    }

    pub(super) fn number(&self, name: &str) -> Option<u64> {
        self.0.get(name).and_then(number)
    }

    pub(super) fn switch(&self, name: &str) -> bool {
        self.0.get(name) == Some(&Value::Bool(true))
    }

    pub(super) fn texts(&self, name: &str) -> BTreeMap<String, String> {
        self.0
            .get(name)
            .and_then(|all| serde_json::from_value(all.clone()).ok())
            .unwrap_or_default()
    }
}
