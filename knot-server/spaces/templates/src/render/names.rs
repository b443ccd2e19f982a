//! The values that expressions can use, by name.

use std::collections::BTreeMap;

use minijinja::Value;

/// The names that expressions can use in addition to variables and parameters.
///
/// `user.username` is the same as `user.name`. `user.timezone` is UTC if the owner has set none.
pub(super) const BUILT_IN_NAMES: [&str; 17] = [
    "space.id",
    "space.name",
    "space.first_boot",
    "template.id",
    "template.name",
    "user.id",
    "user.name",
    "user.username",
    "user.timezone",
    "server.id",
    "server.name",
    "server.zone",
    "server.url",
    "server.agent_endpoint",
    "space.owner",
    "space.zone",
    "template.platform",
];

/// Checks that a name can exist; `declares` tells whether the template declares a parameter.
pub(super) fn check_name(name: &str, declares: &dyn Fn(&str) -> bool) -> Result<(), String> {
    match name.split_once('.') {
        Some(("var", variable)) if !variable.contains('.') => Ok(()),
        Some(("param", parameter)) if declares(parameter) => Ok(()),
        Some(("param", parameter)) => {
            Err(format!("unknown parameter `.param.{parameter}`: the template does not declare it"))
        }
        _ if BUILT_IN_NAMES.contains(&name) => Ok(()),
        _ => Err(format!(
            "unknown name `.{name}`: expected .var.NAME, .param.NAME, .{}",
            BUILT_IN_NAMES.join(", .")
        )),
    }
}

/// A value that expressions can use.
#[derive(Clone)]
pub struct Named {
    /// The value.
    pub value: String,
    /// Whether it is a boolean instead of a string.
    pub boolean: bool,
    /// Whether it must never be shown.
    pub secret: bool,
}

impl Named {
    /// Creates a string that may be shown.
    pub fn text(value: impl Into<String>) -> Self {
        Self { value: value.into(), boolean: false, secret: false }
    }

    /// Creates a string that must not be shown.
    pub fn secret(value: impl Into<String>) -> Self {
        Self { secret: true, ..Self::text(value) }
    }

    /// Creates a boolean.
    pub fn boolean(value: bool) -> Self {
        Self { boolean: true, ..Self::text(value.to_string()) }
    }
}

/// All values that the expressions of a template can use, by names such as `space.name`.
#[derive(Clone, Default)]
pub struct Names {
    named: BTreeMap<String, Named>,
    /// Why a name that could have a value has none.
    missing: BTreeMap<String, String>,
}

impl Names {
    /// Sets the value of a name.
    pub fn insert(&mut self, name: impl Into<String>, value: Named) {
        self.named.insert(name.into(), value);
    }

    /// Records why a name has no value.
    pub fn insert_missing(&mut self, name: impl Into<String>, why: impl Into<String>) {
        self.missing.insert(name.into(), why.into());
    }

    /// Returns the values that must never be shown.
    pub fn secrets(&self) -> impl Iterator<Item = &str> {
        self.named.values().filter(|named| named.secret).map(|named| named.value.as_str())
    }

    pub(super) fn get(&self, name: &str) -> Option<&Named> {
        self.named.get(name)
    }

    /// Returns why a name has no value.
    pub(super) fn missing(&self, name: &str) -> String {
        let why = self.missing.get(name).cloned();
        why.unwrap_or_else(|| format!("unknown name `.{name}`"))
    }

    /// Returns all values in the form that minijinja expects.
    pub(super) fn value(&self) -> Value {
        let mut roots: BTreeMap<String, BTreeMap<String, Value>> = BTreeMap::new();
        for (name, value) in &self.named {
            let Some((root, rest)) = name.split_once('.') else { continue };
            let value = match value.boolean {
                true => Value::from(value.value == "true"),
                false => Value::from(value.value.clone()),
            };
            roots.entry(root.to_owned()).or_default().insert(rest.to_owned(), value);
        }
        let roots = roots.into_iter().map(|(root, named)| (root, Value::from_object(named)));
        Value::from_object(roots.collect::<BTreeMap<String, Value>>())
    }
}
