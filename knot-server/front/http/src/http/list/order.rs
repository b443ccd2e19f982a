//! Compares the values of fields, for the filters and the order of lists.

use std::cmp::Ordering;

use serde_json::Value;

/// How many characters of a text count for the order. It bounds the length of cursors.
const MAX_KEY_LEN: usize = 64;

/// Returns whether the value of a field meets a condition.
pub(super) fn is_match(value: &Value, wanted: &str) -> bool {
    match value {
        Value::Null => wanted.is_empty(),
        Value::String(text) => text == wanted,
        Value::Array(items) if items.is_empty() => wanted.is_empty(),
        Value::Array(items) => items.iter().any(|item| is_match(item, wanted)),
        Value::Object(map) if map.is_empty() => wanted.is_empty(),
        Value::Object(map) => map.contains_key(wanted),
        Value::Bool(value) => wanted.parse() == Ok(*value),
        Value::Number(value) => {
            wanted.parse().is_ok_and(|number: serde_json::Number| number == *value)
        }
    }
}

/// Returns the part of a value that counts for the order.
pub(super) fn key(value: Value) -> Value {
    match value {
        Value::String(text) if text.len() > MAX_KEY_LEN => text_key(&text).into(),
        Value::Array(items) => items.len().into(),
        Value::Object(map) => map.len().into(),
        value => value,
    }
}

/// Returns the part of a text that counts for the order.
pub fn text_key(text: &str) -> &str {
    let end = text.char_indices().nth(MAX_KEY_LEN).map(|(end, _)| end);
    end.and_then(|end| text.get(..end)).unwrap_or(text)
}

/// Compares the keys of two items. `descending` applies to the first key.
pub(super) fn compare(a: &[Value], b: &[Value], descending: bool) -> Ordering {
    let mut orders = a.iter().zip(b).map(|(a, b)| compare_values(a, b));
    let first = orders.next().unwrap_or(Ordering::Equal);
    let first = if descending { first.reverse() } else { first };
    orders.fold(first, Ordering::then)
}

fn compare_values(a: &Value, b: &Value) -> Ordering {
    let number = |value: &Value| value.as_f64().unwrap_or_default();
    match (a, b) {
        (Value::String(a), Value::String(b)) => a.cmp(b),
        (Value::Bool(a), Value::Bool(b)) => a.cmp(b),
        (Value::Number(_), Value::Number(_)) => number(a).total_cmp(&number(b)),
        _ => rank(a).cmp(&rank(b)),
    }
}

/// Returns the position of a value's type among values of several types, with null first.
fn rank(value: &Value) -> u8 {
    match value {
        Value::Null => 0,
        Value::Bool(_) => 1,
        Value::Number(_) => 2,
        Value::String(_) => 3,
        Value::Array(_) | Value::Object(_) => 4,
    }
}
