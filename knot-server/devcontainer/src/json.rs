//! Reads JSON with comments, as editors accept it.

use jsonc_parser::{CollectOptions, ParseOptions, ast, common::Ranged as _};
use knot_input::text;

use crate::{
    node::{MAX_DEPTH, MAX_KEYS, Node},
    report::Error,
};

/// Parses a file. One without a value gives `Null`.
pub(crate) fn parse(file: &str, text: &str) -> Result<Node, Error> {
    // The reference implementation forgives missing commas too, so real files lack some.
    let options = ParseOptions {
        allow_loose_object_property_names: false,
        allow_single_quoted_strings: false,
        ..ParseOptions::default()
    };
    let parsed = jsonc_parser::parse_to_ast(text, &CollectOptions::default(), &options);
    let parsed = parsed.map_err(|error| {
        let (column, cause) = (error.column_display(), error.kind().to_string().to_lowercase());
        let why = format!("invalid JSON in column {column}: {cause}; correct the file");
        Error::syntax(file, text, error.line_display(), &why)
    })?;
    let node = parsed.value.map_or(Ok(Node::Null), |value| convert(value, 0));
    node.map_err(|(offset, why)| Error::at(file, text::line_at(text, offset).0, &why))
}

/// Decodes and parses a file that must hold an object.
pub(crate) fn object(file: &str, content: &[u8]) -> Result<Node, Error> {
    let text = text::decode(content).map_err(|error| Error::new(file, &error.to_string()))?;
    let node = Some(parse(file, &text)?).filter(Node::is_map);
    node.ok_or_else(|| Error::new(file, "expected a JSON object: put the properties in { }"))
}

/// Converts a value, or returns the offset and the cause of an error.
fn convert(value: ast::Value<'_>, depth: usize) -> Result<Node, (usize, String)> {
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
            let items = array.elements.into_iter().map(|item| convert(item, depth + 1));
            Node::List(items.collect::<Result<_, _>>()?)
        }
        ast::Value::Object(object) if object.properties.len() > MAX_KEYS => {
            return Err((start, format!("too many keys: expected at most {MAX_KEYS}")));
        }
        ast::Value::Object(object) => {
            let mut entries = Vec::new();
            for property in object.properties {
                entries.push((property.name.into_string(), convert(property.value, depth + 1)?));
            }
            Node::map(entries)
        }
    })
}
