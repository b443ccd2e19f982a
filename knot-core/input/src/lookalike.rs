//! Names characters that look like syntax but are not, as word processors and chats insert them.
//!
//! Nothing replaces them, because a value may contain them on purpose. They only explain an error.

/// Returns the name of a character that looks like another one or like none, and the remedy.
fn describe(character: char) -> Option<(&'static str, &'static str)> {
    const SPACE: &str = "replace it with an ordinary space";
    Some(match character {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a no-break space", SPACE),
        '\u{2000}'..='\u{200a}' | '\u{205f}' | '\u{3000}' => ("a typographic space", SPACE),
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
            ("an invisible character", "delete it")
        }
        _ if is_curly_quote(character) => ("a curly quote", "replace it with \" or '"),
        _ if is_dash(character) && character != '-' => ("a long dash", "replace it with -"),
        '\u{ff1a}' | '\u{ff0c}' | '\u{ff1d}' => ("a full-width sign", "type it as in English"),
        _ => return None,
    })
}

/// Returns whether a character is a typographic quotation mark.
pub fn is_curly_quote(character: char) -> bool {
    matches!(character, '\u{2018}'..='\u{201f}' | '«' | '»')
}

/// Returns whether a character is a hyphen, a dash or a minus sign.
pub(crate) fn is_dash(character: char) -> bool {
    matches!(character, '-' | '\u{2010}'..='\u{2015}' | '\u{2212}')
}

/// Describes the first lookalike in a text, such as `a no-break space (U+00A0): replace it with …`.
/// The description quotes nothing else, so the text may be secret.
pub fn find(text: &str) -> Option<String> {
    text.chars().find_map(|character| {
        let (name, remedy) = describe(character)?;
        Some(format!("{name} (U+{:04X}): {remedy}", u32::from(character)))
    })
}

/// Adds the first lookalike in a value to the message about that value.
pub fn explain(message: &str, value: &str) -> String {
    match find(value) {
        Some(found) => format!("{message}; it has {found}"),
        None => message.to_owned(),
    }
}

/// Describes the first lookalike in a line of YAML or TOML, but none in its comment.
pub fn in_line(line: &str) -> Option<String> {
    let code = line.split(" #").next().filter(|code| !code.starts_with('#'));
    find(code?)
}
