//! The values of JSON and YAML files. Maps keep their order, and numbers are text.

use std::collections::BTreeMap;

use serde_json::Value;

/// Maximum number of lists and maps inside each other.
pub(crate) const MAX_DEPTH: usize = 32;
/// Maximum number of keys of a map.
pub(crate) const MAX_KEYS: usize = 2_000;
/// The cost of a value, apart from its text, in bytes.
pub(crate) const OVERHEAD: usize = 32;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Node {
    #[default]
    Null,
    Bool(bool),
    Number(String),
    Text(String),
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
    /// A value with Compose's tag `!override`, or `Null` with `!reset`. It replaces the values of
    /// earlier files.
    Override(Box<Node>),
}

impl Node {
    /// Returns a map. A repeated key keeps its first position, and its last value.
    pub(crate) fn map(entries: Vec<(String, Self)>) -> Self {
        let (mut positions, mut unique) = (BTreeMap::new(), Vec::new());
        for (key, value) in entries {
            let position = *positions.entry(key.clone()).or_insert(unique.len());
            match unique.get_mut(position) {
                Some(earlier) => *earlier = (key, value),
                None => unique.push((key, value)),
            }
        }
        Self::Map(unique)
    }

    /// Returns the value without its tag.
    pub(crate) fn plain(&self) -> &Self {
        match self {
            Self::Override(node) => node,
            node => node,
        }
    }

    /// Returns the value of a key, or `Null`.
    pub(crate) fn get(&self, key: &str) -> &Self {
        let found = self.entries().iter().find(|(name, _)| name == key);
        found.map_or(&Self::Null, |(_, value)| value.plain())
    }

    /// Returns the entries of a map, and none for other values.
    pub(crate) fn entries(&self) -> &[(String, Self)] {
        match self.plain() {
            Self::Map(entries) => entries,
            _ => &[],
        }
    }

    /// Returns the items of a list, and none for other values.
    pub(crate) fn items(&self) -> &[Self] {
        match self.plain() {
            Self::List(items) => items,
            _ => &[],
        }
    }

    /// Returns the items of a setting that may have one value instead of a list.
    pub(crate) fn one_or_many(&self) -> &[Self] {
        match self.plain() {
            Self::List(_) | Self::Null => self.items(),
            node => std::slice::from_ref(node),
        }
    }

    /// Returns a string, a number or a boolean as text.
    pub(crate) fn text(&self) -> Option<&str> {
        match self.plain() {
            Self::Text(text) | Self::Number(text) => Some(text),
            Self::Bool(value) => Some(if *value { "true" } else { "false" }),
            _ => None,
        }
    }

    /// Returns the [text](Self::text), unless it is empty.
    pub(crate) fn word(&self) -> Option<&str> {
        self.text().filter(|text| !text.is_empty())
    }

    /// Returns the items of a list as text, and none for `Null`. Any other value gives `None`.
    pub(crate) fn texts(&self) -> Option<Vec<String>> {
        let items = (self.is_list() || self.is_null()).then(|| self.items())?;
        items.iter().map(|item| item.text().map(str::to_owned)).collect()
    }

    pub(crate) fn boolean(&self) -> Option<bool> {
        knot_input::keyword::boolean(self.text()?).ok()
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self.plain(), Self::Null)
    }

    /// Returns whether the value is `Null` or an empty list.
    pub(crate) fn is_empty(&self) -> bool {
        self.one_or_many().is_empty()
    }

    /// Returns whether the value removes those of earlier files.
    pub(crate) fn is_reset(&self) -> bool {
        matches!(self, Self::Override(inner) if inner.is_null())
    }

    pub(crate) fn is_list(&self) -> bool {
        matches!(self.plain(), Self::List(_))
    }

    pub(crate) fn is_map(&self) -> bool {
        matches!(self.plain(), Self::Map(_))
    }

    /// Returns about how many bytes a copy needs.
    pub(crate) fn weight(&self) -> usize {
        OVERHEAD
            + match self {
                Self::Null | Self::Bool(_) => 0,
                Self::Number(text) | Self::Text(text) => text.len(),
                Self::List(items) => items.iter().map(Self::weight).sum(),
                Self::Map(all) => all.iter().map(|(key, value)| key.len() + value.weight()).sum(),
                Self::Override(node) => node.weight(),
            }
    }

    /// Returns the number of lists and maps inside each other.
    pub(crate) fn depth(&self) -> usize {
        match self.plain() {
            Self::List(items) => 1 + items.iter().map(Self::depth).max().unwrap_or(0),
            Self::Map(all) => 1 + all.iter().map(|(_, value)| value.depth()).max().unwrap_or(0),
            _ => 0,
        }
    }

    /// Returns a copy in which `replace` has changed each string. Keys stay as they are.
    pub(crate) fn replaced(&self, replace: &mut dyn FnMut(&str) -> String) -> Self {
        match self {
            Self::Text(text) => Self::Text(replace(text)),
            Self::List(all) => Self::List(all.iter().map(|item| item.replaced(replace)).collect()),
            Self::Map(all) => Self::Map(
                all.iter().map(|(key, value)| (key.clone(), value.replaced(replace))).collect(),
            ),
            Self::Override(node) => Self::Override(Box::new(node.replaced(replace))),
            Self::Null | Self::Bool(_) | Self::Number(_) => self.clone(),
        }
    }

    pub(crate) fn to_json(&self) -> Value {
        match self {
            Self::Null => Value::Null,
            Self::Bool(value) => Value::Bool(*value),
            Self::Number(text) => text.parse().map_or_else(|_| text.as_str().into(), Value::Number),
            Self::Text(text) => text.as_str().into(),
            Self::List(items) => items.iter().map(Self::to_json).collect(),
            Self::Map(all) => {
                all.iter().map(|(key, value)| (key.clone(), value.to_json())).collect()
            }
            Self::Override(node) => node.to_json(),
        }
    }

    /// Returns a setting for a message, such as `capAdd: SYS_PTRACE`.
    pub(crate) fn describe(&self, key: &str) -> String {
        match self.text() {
            Some(text) => format!("{key}: {text}"),
            None => format!("{key}: {}", self.to_json()),
        }
    }
}
