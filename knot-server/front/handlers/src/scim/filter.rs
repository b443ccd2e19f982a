//! Filters and paths, in the part of SCIM's grammar that identity providers use: comparisons for
//! equality, joined by `and`.
//!
//! Everything else is refused. If a filter were ignored, the provider would take the first user in the
//! list for the one that it looks for.

use serde_json::{Map, Value};

/// Attributes in which upper and lower case differ.
const CASE_EXACT: &[&str] = &["id", "externalid", "value"];

/// Comparisons that must all hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Filter(Vec<Comparison>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Comparison {
    path: Path,
    value: Value,
}

/// The path of an attribute: `userName`, `emails[type eq "work"].value` or `name.familyName`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Path {
    pub(super) attribute: String,
    /// Selects elements of the attribute.
    pub(super) filter: Option<Filter>,
    /// A part of the attribute or of its elements.
    pub(super) part: Option<String>,
}

impl Filter {
    /// Parses a filter. Returns `None` if this server does not support it.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parser = Parser(text);
        let filter = parser.filter(true)?;
        parser.0.trim().is_empty().then_some(filter)
    }

    /// Returns whether a resource, or an element of an attribute, fulfils the filter.
    pub(super) fn matches(&self, value: &Value) -> bool {
        let Value::Object(object) = value else { return false };
        self.0.iter().all(|comparison| comparison.holds(object))
    }

    /// Returns whether all attributes in the filter are among these.
    pub(super) fn uses_only(&self, attributes: &[&str]) -> bool {
        let is_known = |one: &Comparison| {
            attributes.iter().any(|known| known.eq_ignore_ascii_case(&one.path.attribute))
        };
        self.0.iter().all(is_known)
    }

    /// Returns the text that an attribute, or its main part, must have, if the filter demands one.
    pub(super) fn text_of(&self, attribute: &str) -> Option<&str> {
        let is_it = |Comparison { path, .. }: &&Comparison| {
            path.attribute.eq_ignore_ascii_case(attribute)
                && path.part.as_ref().is_none_or(|part| part.eq_ignore_ascii_case("value"))
        };
        self.0.iter().filter(is_it).find_map(|one| one.value.as_str())
    }

    /// Returns an element that fulfils the filter.
    pub(super) fn example(&self) -> Map<String, Value> {
        let pairs = self.0.iter().filter(|one| one.path.part.is_none());
        pairs.map(|one| (one.path.attribute.clone(), one.value.clone())).collect()
    }
}

impl Comparison {
    fn holds(&self, object: &Map<String, Value>) -> bool {
        let Path { attribute, filter, part } = &self.path;
        let found = match get(object, attribute) {
            Some(Value::Array(elements)) => elements.iter().collect(),
            Some(value) => vec![value],
            None => Vec::new(),
        };
        let selected = found
            .into_iter()
            .filter(|value| filter.as_ref().is_none_or(|filter| filter.matches(value)));
        let name = part.as_ref().unwrap_or(attribute);
        let mut values = selected.filter_map(|value| match (part, value) {
            (Some(part), Value::Object(element)) => get(element, part),
            // The main part of an element.
            (None, Value::Object(element)) => get(element, "value"),
            (_, value) => Some(value),
        });
        values.any(|value| equal(name, value, &self.value))
    }
}

fn equal(name: &str, a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::String(a), Value::String(b)) => {
            let exact = CASE_EXACT.iter().any(|known| known.eq_ignore_ascii_case(name));
            if exact { a == b } else { a.to_lowercase() == b.to_lowercase() }
        }
        _ => a == b,
    }
}

/// Returns an attribute. Upper and lower case do not differ in its name.
pub(super) fn get<'a>(object: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    object.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

impl Path {
    /// Parses a path. Returns `None` if this server does not support it.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parser = Parser(text);
        let path = parser.path(true)?;
        parser.0.trim().is_empty().then_some(path)
    }
}

/// Reads from the front of a text.
struct Parser<'a>(&'a str);

impl Parser<'_> {
    /// Within brackets, `nested` is false: filters cannot contain further ones there.
    fn filter(&mut self, nested: bool) -> Option<Filter> {
        let mut comparisons = vec![self.comparison(nested)?];
        while self.word("and") {
            comparisons.push(self.comparison(nested)?);
        }
        Some(Filter(comparisons))
    }

    fn comparison(&mut self, nested: bool) -> Option<Comparison> {
        let path = self.path(nested)?;
        let value = self.word("eq").then(|| self.value())??;
        Some(Comparison { path, value })
    }

    fn path(&mut self, nested: bool) -> Option<Path> {
        self.0 = self.0.trim_start();
        // An attribute can be preceded by its schema, such as `urn:ietf:params:scim:…:User:`.
        let end = self.0.find([' ', '[', ']', '"']).unwrap_or(self.0.len());
        let schema = self.0.get(..end)?.rfind(':').filter(|_| self.0.starts_with("urn:"));
        self.0 = self.0.get(schema.map_or(0, |at| at + 1)..)?;
        let attribute = self.name()?;
        let filter = match self.0.strip_prefix('[') {
            Some(rest) if nested => {
                self.0 = rest;
                let filter = self.filter(false)?;
                self.0 = self.0.trim_start().strip_prefix(']')?;
                Some(filter)
            }
            _ => None,
        };
        let part = match self.0.strip_prefix('.') {
            Some(rest) => {
                self.0 = rest;
                Some(self.name()?)
            }
            None => None,
        };
        Some(Path { attribute, filter, part })
    }

    fn name(&mut self) -> Option<String> {
        let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '$' | '_' | '-');
        let end = self.0.find(|c| !allowed(c)).unwrap_or(self.0.len());
        let (name, rest) = self.0.split_at_checked(end)?;
        self.0 = rest;
        (!name.is_empty()).then(|| name.to_owned())
    }

    /// Skips a word if it comes next.
    fn word(&mut self, word: &str) -> bool {
        let rest = self.0.trim_start();
        let Some((next, rest)) = rest.split_at_checked(word.len()) else { return false };
        let is_next = next.eq_ignore_ascii_case(word) && rest.starts_with(' ');
        if is_next {
            self.0 = rest;
        }
        is_next
    }

    fn value(&mut self) -> Option<Value> {
        let mut values = serde_json::Deserializer::from_str(self.0).into_iter::<Value>();
        let value = values.next()?.ok()?;
        self.0 = self.0.get(values.byte_offset()..)?;
        (!value.is_object() && !value.is_array()).then_some(value)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn filters_of_identity_providers_select_the_right_user() {
        let user = json!({
            "userName": "Anna@example.org", "externalId": "a7", "active": true,
            "emails": [{"type": "work", "value": "anna@example.org"}],
        });
        for (filter, expected) in [
            (r#"userName eq "anna@example.org""#, true),
            (r#"userName Eq "anna""#, false),
            (r#"externalId eq "A7""#, false),
            (r#"externalId eq "a7" and active eq true"#, true),
            (r#"externalId eq "a7" and active eq false"#, false),
            (r#"emails[type eq "work"].value eq "anna@example.org""#, true),
            (r#"emails[type eq "home"].value eq "anna@example.org""#, false),
            (r#"emails.value eq "anna@example.org""#, true),
            (r#"emails eq "anna@example.org""#, true),
            (r#"urn:ietf:params:scim:schemas:core:2.0:User:userName eq "anna@example.org""#, true),
        ] {
            let parsed = Filter::parse(filter).unwrap_or_else(|| panic!("{filter}"));
            assert_eq!(parsed.matches(&user), expected, "{filter}");
        }
    }

    #[test]
    fn other_filters_are_refused() {
        for filter in [
            "",
            "userName",
            "userName pr",
            "userName eq",
            "userName eq anna",
            r#"userName co "anna""#,
            r#"userName eq "anna" or active eq true"#,
            r#"userName eq "anna") "#,
            r#"not (userName eq "anna")"#,
            r#"a[b[c eq 1] eq 1] eq 1"#,
        ] {
            assert_eq!(Filter::parse(filter), None, "{filter}");
        }
    }

    proptest! {
        #[test]
        fn parsing_never_panics(text in ".{0,40}", path in "[a-c:.\\[\\]\" eq]{0,20}") {
            Filter::parse(&text);
            Filter::parse(&path);
            Path::parse(&path);
        }
    }
}
