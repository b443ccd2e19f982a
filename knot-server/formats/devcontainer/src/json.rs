//! Reads JSON with comments, as editors accept it.

use std::collections::BTreeMap;

use jsonc_parser::{CollectOptions, ParseOptions, ast, common::Ranged as _};
use knot_input::text;

use crate::{
    node::{MAX_DEPTH, MAX_KEYS, Node},
    report::{Error, Omissions, quote},
};

/// The properties that belong to editors. These read the last value of a repeated key.
const OF_EDITORS: [&str; 2] = ["customizations", "settings"];

/// Maximum number of repeated keys that are listed.
const MAX_REPEATED: usize = 10;

/// A key that has two values, with the offsets of both.
type Repeated = (String, [usize; 2]);

/// Parses a file that a program has written. One without a value gives `Null`.
pub(crate) fn parse(file: &str, text: &str) -> Result<Node, Error> {
    parse_with(file, text, &mut Vec::new())
}

/// Decodes and parses the metadata of a Feature, which its users cannot correct.
pub(crate) fn object(file: &str, content: &[u8]) -> Result<Node, Error> {
    configuration(file, content, &mut Omissions::default())
}

/// Decodes and parses a `devcontainer.json`. Lists the values that a repeated key replaces.
pub(crate) fn configuration(
    file: &str,
    content: &[u8],
    omissions: &mut Omissions,
) -> Result<Node, Error> {
    let text = text::decode(content).map_err(|error| Error::new(file, &error.to_string()))?;
    let mut repeated = Vec::new();
    let node = Some(parse_with(file, &text, &mut repeated)?).filter(Node::is_map);
    for (key, offsets) in repeated {
        let [first, later] = offsets.map(|offset| text::line_at(&text, offset).0);
        let why = format!(
            "line {later} has this key too, and the last value counts; join the two, or remove one"
        );
        omissions.add(file, &format!("{key} in line {first}"), &why);
    }
    node.ok_or_else(|| Error::new(file, "expected a JSON object: put the properties in { }"))
}

fn parse_with(file: &str, text: &str, repeated: &mut Vec<Repeated>) -> Result<Node, Error> {
    let options = ParseOptions {
        allow_comments: true,
        allow_trailing_commas: true,
        // The reference implementation forgives missing commas too, so real files lack some.
        allow_missing_commas: true,
        allow_loose_object_property_names: false,
        allow_single_quoted_strings: false,
        allow_hexadecimal_numbers: false,
        allow_unary_plus_numbers: false,
        allow_bare_decimal_point_numbers: false,
        allow_non_finite_numbers: false,
        allow_extended_string_escapes: false,
    };
    let parsed = jsonc_parser::parse_to_ast(text, &CollectOptions::default(), &options);
    let parsed = parsed.map_err(|error| {
        let (column, cause) = (error.column_display(), error.kind().to_string().to_lowercase());
        let remedy =
            if cause.contains("escape") { r"write \\ for a backslash" } else { "correct the file" };
        let why = format!("invalid JSON in column {column}: {cause}; {remedy}");
        Error::syntax(file, text, error.line_display(), &why)
    })?;
    let node = parsed.value.map_or(Ok(Node::Null), |value| convert(value, 0, repeated));
    node.map_err(|(offset, why)| Error::at(file, text::line_at(text, offset).0, &why))
}

/// Converts a value, or returns the offset and the cause of an error.
fn convert(
    value: ast::Value<'_>,
    depth: usize,
    repeated: &mut Vec<Repeated>,
) -> Result<Node, (usize, String)> {
    let start = value.start();
    Ok(match value {
        _ if depth > MAX_DEPTH => {
            return Err((start, format!("too deeply nested: expected at most {MAX_DEPTH} levels")));
        }
        ast::Value::NullKeyword(_) => Node::Null,
        ast::Value::BooleanLit(literal) => Node::Bool(literal.value),
        ast::Value::NumberLit(literal) => Node::Number(literal.value.to_owned()),
        ast::Value::StringLit(literal) if literal.value.contains('\0') => {
            return Err((start, "a string has a NUL character: remove it".to_owned()));
        }
        ast::Value::StringLit(literal) => Node::Text(literal.value.into_owned()),
        ast::Value::Array(array) => {
            let items = array.elements.into_iter().map(|item| convert(item, depth + 1, repeated));
            Node::List(items.collect::<Result<_, _>>()?)
        }
        ast::Value::Object(object) if object.properties.len() > MAX_KEYS => {
            return Err((start, format!("too many keys: expected at most {MAX_KEYS}")));
        }
        ast::Value::Object(object) => {
            let (mut entries, mut first) = (Vec::new(), BTreeMap::new());
            for property in object.properties {
                let (start, key) = (property.start(), property.name.into_string());
                let is_foreign = depth == 0 && OF_EDITORS.contains(&key.as_str());
                let mut unlisted = Vec::new();
                let inside = if is_foreign { &mut unlisted } else { &mut *repeated };
                let value = convert(property.value, depth + 1, inside)?;
                let (index, offset) = *first.entry(key.clone()).or_insert((entries.len(), start));
                // Comments have keys such as `//`.
                if repeated.len() < MAX_REPEATED
                    && !key.starts_with(['/', '#'])
                    && entries.get(index).is_some_and(|(_, earlier)| *earlier != value)
                {
                    repeated.push((quote(&key), [offset, start]));
                }
                entries.push((key, value));
            }
            Node::map(entries)
        }
    })
}
