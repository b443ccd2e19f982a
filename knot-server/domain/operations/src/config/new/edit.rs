//! Sets a value in the text of a TOML file, and keeps its comments and its order.

use std::io;

use toml_edit::{DocumentMut, Item, Value, table};

/// Returns the text with a value for `key`, such as `name` or `http.url`.
pub(super) fn set(text: &str, key: &str, value: &toml::Value) -> io::Result<String> {
    let mut file: DocumentMut = text.parse().map_err(io::Error::other)?;
    let mut comments = String::new();
    if file.is_empty() {
        // Otherwise, they would follow the first value.
        comments = text.lines().flat_map(|line| [line, "\n"]).collect();
        file.set_trailing("");
    }
    let (section, name) = match key.split_once('.') {
        Some((section, name)) => (file.entry(section).or_insert_with(table), name),
        None => (file.as_item_mut(), key),
    };
    let section = section.as_table_like_mut();
    let section = section.ok_or_else(|| io::Error::other(format!("`{key}` is not in a table")))?;
    let mut new: Value = value.to_string().parse().map_err(io::Error::other)?;
    match section.get_mut(name).and_then(Item::as_value_mut) {
        Some(old) if is_same(old, value) => return Ok(text.to_owned()),
        Some(old) => {
            *new.decor_mut() = old.decor().clone();
            *old = new;
        }
        None => drop(section.insert(name, new.decorated(" ", "").into())),
    }
    Ok(format!("{comments}{file}"))
}

fn is_same(written: &Value, value: &toml::Value) -> bool {
    written
        .clone()
        .decorated("", "")
        .to_string()
        .parse::<toml::Value>()
        .is_ok_and(|old| old == *value)
}
