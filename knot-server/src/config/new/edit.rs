//! Sets a value in the text of a TOML file, and keeps its comments and its order.

use toml::{Table, Value};

/// Returns the text with a value for `key`, such as `name` or `http.url`. A file that has the key in
/// another form than a line below its section is written from scratch.
pub(super) fn set(text: &str, key: &str, value: Value) -> Result<String, toml::de::Error> {
    let (section, name) = key.split_once('.').unwrap_or(("", key));
    let line = format!("{name} = {value}");
    let before: Table = text.parse()?;
    let mut wanted = before.clone();
    let table = match section {
        "" => Some(&mut wanted),
        _ => wanted.entry(section).or_insert_with(|| Table::new().into()).as_table_mut(),
    };
    if let Some(table) = table {
        table.insert(name.to_owned(), value);
    }
    if wanted == before {
        return Ok(text.to_owned());
    }
    let edited = with_line(text, section, name, &line);
    let is_right = edited.parse::<Table>().is_ok_and(|table| table == wanted);
    Ok(if is_right { edited } else { wanted.to_string() })
}

/// Replaces the line that sets `name` in a section, or adds `line` at the section's end.
fn with_line(text: &str, section: &str, name: &str, line: &str) -> String {
    let mut lines: Vec<_> = text.lines().collect();
    let header = format!("[{section}]");
    let start = match lines.iter().position(|line| line.trim_start().starts_with(&header)) {
        _ if section.is_empty() => 0,
        Some(position) => position + 1,
        None => {
            lines.extend(["", &header]);
            lines.len()
        }
    };
    let own = || {
        let rest = lines.iter().enumerate().skip(start);
        rest.take_while(|(_, line)| !line.trim_start().starts_with('['))
    };
    let is_same = |line: &str| line.split_once('=').is_some_and(|(key, _)| key.trim() == name);
    let replaced = own().find(|(_, line)| is_same(line)).map(|(n, _)| n..n + 1);
    let end =
        own().filter(|(_, line)| !line.trim().is_empty()).last().map_or(start, |(n, _)| n + 1);
    lines.splice(replaced.unwrap_or(end..end), [line]);
    lines.join("\n") + "\n"
}
