//! Text for users: aligned tables, sizes, and values from servers that are safe to print.

use serde_json::Value;

use knot_api::{Conflict, review::visible};

/// Replaces control characters by spaces, and escapes the characters that hide or reorder text. So text from a
/// server can neither control the terminal nor disguise itself.
pub(crate) fn clean(text: &str) -> String {
    visible(&text.replace(char::is_control, " "))
}

/// Returns whether a character is a control character, or could hide or reorder text.
pub(crate) fn is_hidden(character: char) -> bool {
    character.is_control()
        || (!character.is_ascii() && !visible(&character.to_string()).starts_with(character))
}

/// Returns the beginning of a long message.
pub(crate) fn shorten(text: &str) -> String {
    const MAX_CHARACTERS: usize = 60;
    let more = text.chars().nth(MAX_CHARACTERS).map(|_| '…');
    text.chars().take(MAX_CHARACTERS).chain(more).collect()
}

/// Escapes the [hidden](is_hidden) characters that JSON allows in strings: DEL, and those from U+0080.
/// The JSON keeps its meaning.
pub(crate) fn clean_json(json: &str) -> String {
    let mut cleaned = String::with_capacity(json.len());
    for character in json.chars() {
        match character {
            '\u{7f}'.. if is_hidden(character) => {
                for unit in character.encode_utf16(&mut [0; 2]) {
                    cleaned.push_str(&format!("\\u{unit:04x}"));
                }
            }
            _ => cleaned.push(character),
        }
    }
    cleaned
}

/// Formats a number of bytes, in the largest unit that is exact or gives at least 10.
pub(crate) fn bytes(count: u64) -> String {
    const UNITS: [(&str, u64); 4] =
        [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    let fits = |unit: u64| count >= 10 * unit || (count >= unit && count.is_multiple_of(unit));
    match UNITS.iter().find(|(_, unit)| fits(*unit)) {
        Some((name, unit)) => format!("{} {name}", count / unit),
        None => format!("{count} B"),
    }
}

/// Colour of a table cell, by meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Colour {
    /// In the desired state.
    Good,
    /// Changing, or in need of attention.
    Busy,
    /// Failed or unreachable.
    Bad,
    /// Less important, such as a heading.
    Faint,
}

/// Cell of a table.
#[derive(Clone, Debug)]
pub(crate) struct Cell {
    text: String,
    colour: Option<Colour>,
}

impl Cell {
    /// Creates a cell with a colour.
    pub(crate) fn coloured(text: impl Into<String>, colour: Option<Colour>) -> Self {
        Self { text: text.into(), colour }
    }

    fn write(&self, width: usize, colour: bool, to: &mut String) {
        let text = clean(&self.text);
        let text = if text.is_empty() { "-".to_owned() } else { text };
        let padding = width.saturating_sub(text.chars().count());
        match (colour, self.colour) {
            (true, Some(meaning)) => {
                let code = match meaning {
                    Colour::Good => "32",
                    Colour::Busy => "33",
                    Colour::Bad => "31",
                    Colour::Faint => "2",
                };
                to.push_str(&format!("\u{1b}[{code}m{text}\u{1b}[0m"));
            }
            _ => to.push_str(&text),
        }
        to.extend(std::iter::repeat_n(' ', padding));
    }
}

impl<T: Into<String>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self { text: text.into(), colour: None }
    }
}

/// Formats rows below a heading, in aligned columns.
pub(crate) fn table<const N: usize>(
    heading: [&str; N],
    rows: Vec<[Cell; N]>,
    colour: bool,
) -> String {
    let heading = heading.map(|title| Cell::coloured(title, Some(Colour::Faint)));
    lines(std::iter::once(heading).chain(rows).map(Vec::from).collect(), colour)
}

/// Formats rows below a heading, in aligned columns and without colours.
pub fn plain_table<const N: usize>(heading: [&str; N], rows: Vec<[String; N]>) -> String {
    table(heading, rows.into_iter().map(|row| row.map(Cell::from)).collect(), false)
}

/// Formats names and values, one pair per line. Omits pairs with an empty value.
pub(crate) fn details(pairs: Vec<(&str, Cell)>, colour: bool) -> String {
    let rows = pairs
        .into_iter()
        .filter(|(_, value)| !value.text.is_empty())
        .map(|(name, value)| vec![Cell::coloured(format!("{name}:"), Some(Colour::Faint)), value]);
    lines(rows.collect(), colour)
}

/// Returns a pair for [`details`] for each field in conflict: the current value, then the others.
pub(crate) fn conflicts(conflicts: &[Conflict]) -> impl Iterator<Item = (&'static str, Cell)> {
    conflicts.iter().map(|conflict| {
        let values = conflict.values.iter().map(|value| {
            let text = match &value.value {
                Value::String(text) => text.clone(),
                other => other.to_string(),
            };
            format!("{text} by {} at {}", value.author, value.time)
        });
        let values = values.collect::<Vec<_>>().join(", or ");
        ("Conflict", Cell::coloured(format!("{}: {values}", conflict.field), Some(Colour::Busy)))
    })
}

fn lines(rows: Vec<Vec<Cell>>, colour: bool) -> String {
    let mut widths: Vec<usize> = Vec::new();
    for row in &rows {
        for (column, cell) in row.iter().enumerate() {
            let width = clean(&cell.text).chars().count().max(1);
            match widths.get_mut(column) {
                Some(widest) => *widest = width.max(*widest),
                None => widths.push(width),
            }
        }
    }
    let mut text = String::new();
    for row in rows {
        let last = row.len().saturating_sub(1);
        for (column, (cell, width)) in row.iter().zip(&widths).enumerate() {
            cell.write(if column == last { 0 } else { width + 2 }, colour, &mut text);
        }
        text.push('\n');
    }
    text
}

/// Returns the first `count` bytes of a digest in hexadecimal digits.
pub(crate) fn short_hex(digest: &[u8], count: usize) -> String {
    hex::encode(digest.get(..count).unwrap_or(digest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_except_the_last() {
        let rows = vec![["a".into(), "running".into()], ["longer".into(), "".into()]];
        assert_eq!(
            table(["NAME", "STATE"], rows, false),
            "NAME    STATE\na       running\nlonger  -\n"
        );
    }

    #[test]
    fn sizes_are_exact_or_have_two_digits() {
        assert_eq!(
            [bytes(10_239), bytes(10_240), bytes(20 << 30)],
            ["10239 B", "10 KiB", "20 GiB"]
        );
        assert_eq!(
            [bytes(0), bytes(1 << 30), bytes(3 << 29), bytes((1 << 30) + 1)],
            ["0 B", "1 GiB", "1536 MiB", "1024 MiB"]
        );
    }

    #[test]
    fn colour_does_not_change_the_alignment() {
        let rows = vec![[Cell::coloured("ok", Some(Colour::Good)), "x".into()]];
        let text = table(["STATE", "Y"], rows, true);
        assert!(text.ends_with("\u{1b}[32mok\u{1b}[0m     x\n"), "{text:?}");
    }

    #[test]
    fn json_has_no_control_characters_and_keeps_its_meaning() {
        let value = Value::from("a\u{9b}2J\u{7f}\u{1b}é\u{202e}\u{e0041}");
        let json = clean_json(&value.to_string());
        assert_eq!(json, r#""a\u009b2J\u007f\u001bé\u202e\udb40\udc41""#);
        assert_eq!(serde_json::from_str::<Value>(&json).unwrap(), value);
    }

    #[test]
    fn names_cannot_reorder_a_table() {
        let text = table(["A", "B"], vec![["é\u{202e}".into(), "x".into()]], false);
        assert_eq!(text, "A          B\né\\u{202e}  x\n");
    }

    #[test]
    fn names_cannot_control_the_terminal() {
        let text = details(vec![("name", "a\u{1b}[2J\nb".into()), ("left out", "".into())], false);
        assert_eq!(text, "name:  a [2J b\n");
    }
}
