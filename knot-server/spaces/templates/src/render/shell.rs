//! Writes a shell script in which values stay text.
//!
//! A plain value is written where its expression stands. Any other value is assigned to a shell
//! variable at the beginning of the script, and its place gets a reference to the variable. A shell
//! never parses the value of a variable. So if the [`reader`] misjudges a place, the value may arrive
//! with stray quotes or split into words, but it does not run. The assignments share a line with the
//! script, so its line numbers stay as they are.
//!
//! If the script passes a script to another shell, as with `su -c`, the inner script is written
//! first. What is inserted there becomes a value of the outer script.

mod insert;
mod layout;
mod reader;
mod variables;

use std::collections::BTreeSet;

use self::{
    layout::{Document, Edit, Shell, Span, Token, Unit},
    variables::Variables,
};
use super::parts::{Form, Part, Value};

/// Maximum number of shells inside each other. Each can multiply the length of a value by five.
const MAX_SHELLS: usize = 3;

/// Returns the script.
///
/// # Errors
/// A value cannot be passed safely where it stands.
pub(super) fn write(parts: &[Part]) -> Result<String, String> {
    let (mut values, mut tokens) = (Vec::new(), Vec::new());
    for part in parts {
        match part {
            Part::Code(code) => tokens.extend(code.chars().map(Token::Char)),
            Part::Value(value) => {
                tokens.push(Token::Value(values.len()));
                values.push(value.clone());
            }
        }
    }
    let unit = |(at, token)| Unit { token, span: Span { start: at, end: at + 1 } };
    let mut units: Vec<_> = tokens.into_iter().enumerate().map(unit).collect();
    if !values.is_empty() {
        let edits = script(&units, &mut values, 0)?;
        units = apply(&units, edits, &mut values);
    }
    Ok(layout::text(&units, &values))
}

/// Returns the edits for the script of one shell process. `depth` is the number of shells around it.
fn script(units: &[Unit], values: &mut Vec<Value>, depth: usize) -> Result<Vec<Edit>, String> {
    let mut variables = Variables::default();
    let mut edits = commands(units, values, &mut variables, depth)?;
    let first = units.get(reader::first_line_len(units)).zip(variables.assignments());
    if let Some((first, text)) = first {
        edits.push(Edit { span: Span { start: first.span.start, end: first.span.start }, text });
    }
    Ok(edits)
}

/// Returns the edits for commands that can refer to `variables`.
fn commands(
    units: &[Unit],
    values: &mut Vec<Value>,
    variables: &mut Variables,
    depth: usize,
) -> Result<Vec<Edit>, String> {
    if depth > MAX_SHELLS {
        return Err(reader::TOO_DEEP.to_owned());
    }
    let mut layout = reader::read(units, values)?;
    let mut inner = Vec::new();
    for (shell, units) in &layout.scripts {
        inner.extend(match shell {
            Shell::Same => commands(units, values, variables, depth + 1)?,
            Shell::New => script(units, values, depth + 1)?,
        });
    }
    if !inner.is_empty() {
        layout = reader::read(&apply(units, inner, values), values)?;
    }
    let (mut edits, mut referring) = (Vec::new(), BTreeSet::new());
    for (at, slot) in layout.slots.iter().enumerate() {
        let Some(value) = values.get(slot.value) else { continue };
        let before = variables.references();
        edits.push(Edit { span: slot.span, text: insert::write(slot, value, variables)? });
        if variables.references() > before {
            referring.insert(at);
        }
    }
    for (span, text, place) in layout.leads {
        let text =
            if text.is_empty() { String::new() } else { insert::literal(text, place, variables) };
        edits.push(Edit { span, text });
    }
    let refers = |document: &&Document| referring.range(document.slots.clone()).next().is_some();
    let documents = layout.documents.iter().filter(refers);
    Ok(documents.flat_map(|document| unquote(document, values)).chain(edits).collect())
}

/// Returns the edits that let a here-document with a quoted delimiter expand variables, and nothing
/// else.
fn unquote(document: &Document, values: &[Value]) -> Vec<Edit> {
    let body = layout::text(&document.body, values);
    let lines: BTreeSet<_> = body.lines().collect();
    let mut names = (0..=lines.len()).map(|number| format!("_knot_end_{number}"));
    let name = names.find(|name| !lines.contains(name.as_str())).unwrap_or_default();
    let mut edits = Vec::new();
    for units in [&document.delimiter, &document.terminator] {
        let texts = std::iter::once(name.clone()).chain(std::iter::repeat(String::new()));
        edits.extend(units.iter().zip(texts).map(|(unit, text)| Edit { span: unit.span, text }));
    }
    for unit in &document.body {
        if let Token::Char(special @ ('$' | '`' | '\\')) = unit.token {
            let escape = |text: String, _| text.replace('\\', "\\\\").replace('`', "\\`");
            let text = (0..document.backticks).fold(format!("\\{special}"), escape);
            edits.push(Edit { span: unit.span, text });
        }
    }
    edits
}

/// Replaces the units that edits cover by new values with the text of the edits. Of two edits of one
/// unit, the first counts.
fn apply(units: &[Unit], mut edits: Vec<Edit>, values: &mut Vec<Value>) -> Vec<Unit> {
    edits.sort_by_key(|edit| edit.span);
    let mut edits = edits.into_iter().peekable();
    let (mut applied, mut covered) = (Vec::new(), 0);
    for unit in units {
        while let Some(Edit { span, text }) = edits.next_if(|edit| edit.span.start < unit.span.end)
        {
            if span.start < covered {
                continue;
            }
            let shown = "an expression".to_owned();
            applied.push(Unit { token: Token::Value(values.len()), span });
            values.push(Value { text, form: Form::Exact, secret: true, shown });
            covered = span.end;
        }
        if unit.span.start >= covered {
            applied.push(*unit);
        }
    }
    applied
}

#[cfg(test)]
mod tests;
