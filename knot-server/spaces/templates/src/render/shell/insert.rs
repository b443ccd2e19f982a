//! Decides what to write for a value in each place of a script.

use super::{
    layout::{Place, Slot},
    variables::{PREFIX, Variables, single_quoted},
};
use crate::render::parts::{Form, Value, escape, is_plain, is_plain_text, json};

/// Characters that make a value one word, instead of a list of words.
const SYNTAX: [char; 12] = ['$', '`', '\\', '\'', '"', ';', '&', '|', '<', '>', '(', ')'];

/// Returns the code for a value.
///
/// Without quotes, an empty value yields no argument, and a list yields one for each word. Any other
/// value yields one. The shell expands `~/` and patterns with a dot or slash, except in a secret. In
/// an assignment, after `>`, in `case` and in `[[ ]]`, a value is always one word. Calculations
/// take only numbers. Names, subscripts, the delimiters of here-documents and the `#!` line take
/// only letters, digits and `_-./`.
///
/// # Errors
/// The value could run in this place.
pub(super) fn write(
    slot: &Slot,
    value: &Value,
    variables: &mut Variables,
) -> Result<String, String> {
    let text = &text(slot, value);
    let is_bare = value.form == Form::Bare;
    match slot.place {
        Place::Command if is_bare => Ok(text.clone()),
        Place::Arguments if is_bare && is_list(text) && !(slot.fragile && text.is_empty()) => {
            let word = |text: &str| word(text, slot, !value.secret, variables);
            Ok(text.split([' ', '\t']).map(word).collect::<Vec<_>>().join(" "))
        }
        Place::Command | Place::Arguments | Place::Word => {
            let home = text.strip_prefix("~/").filter(|_| is_bare && !value.secret);
            let starts_word = text.starts_with(|c: char| c.is_alphanumeric() || "/._".contains(c));
            Ok(match home {
                Some(path) if !slot.fragile => {
                    format!("~/{}", literal(path, slot.place, variables))
                }
                _ if is_bare && starts_word && !slot.fragile && text.chars().all(is_plain) => {
                    text.clone()
                }
                _ => literal(text, slot.place, variables),
            })
        }
        Place::Number if is_number(text) => Ok(text.clone()),
        Place::Number => Err(format!(
            "the value of {} is not a number, and the script calculates with it: set a number",
            value.shown
        )),
        Place::Name if is_name(text) => Ok(text.clone()),
        Place::Name => Err(format!(
            "the value of {} has special characters, and the script uses it as a name, subscript or \
             delimiter, or in its #! line: use only letters, digits and _-./",
            value.shown
        )),
        _ if is_plain_text(text) && !slot.fragile => Ok(text.clone()),
        place => Ok(literal(text, place, variables)),
    }
}

/// Returns code that stands for exactly this text in a place.
pub(super) fn literal(text: &str, place: Place, variables: &mut Variables) -> String {
    match place {
        Place::Comment => String::new(),
        Place::Double | Place::Document | Place::Number | Place::Name => variables.reference(text),
        Place::Single => format!("'\"{}\"'", variables.reference(text)),
        Place::Escapes => format!("'\"{}\"$'", variables.reference(text)),
        Place::Command | Place::Arguments | Place::Word if is_plain_text(text) => {
            format!("\"{text}\"")
        }
        Place::Command | Place::Arguments | Place::Word => {
            format!("\"{}\"", variables.reference(text))
        }
    }
}

/// Returns the text that must arrive: the value, with the quotes of its filter if they belong to the
/// text.
///
/// In text for another program, `quote` writes a JSON string, or single quotes if the value has a
/// `$` or a backtick. It adds nothing in double quotes, nor if the expression is all of its string
/// or of its line in a here-document. `json` adds its quotes in double quotes too.
fn text(slot: &Slot, value: &Value) -> String {
    let is_text = matches!(slot.place, Place::Single | Place::Escapes | Place::Document);
    match value.form {
        Form::Json if is_text || slot.place == Place::Double => json(&value.text),
        // The text is for another program, perhaps a shell, which would expand these characters in
        // double quotes.
        Form::Quote if is_text && !slot.alone => match value.text.contains(['$', '`']) {
            true => single_quoted(&value.text),
            false => json(&value.text),
        },
        // The author's quotes around it are text too.
        Form::InString if is_text => escape(&value.text),
        _ => value.text.clone(),
    }
}

/// Whether a value is a list of words: it has no shell syntax, except for the `&` of a URL.
fn is_list(text: &str) -> bool {
    text.split([' ', '\t']).all(|word| {
        let is_syntax = |c: char| SYNTAX.contains(&c) && !(c == '&' && word.contains("://"));
        !word.starts_with('#') && !word.contains(is_syntax) && !word.contains(char::is_control)
    })
}

/// Returns the code for one word of a list. With `expands`, the shell expands `~/` and patterns of
/// file names in it.
fn word(text: &str, slot: &Slot, expands: bool, variables: &mut Variables) -> String {
    let (home, path) = match text.strip_prefix("~/") {
        Some(path) if expands => ("~/", path),
        _ => ("", text),
    };
    let is_pattern = expands && text.contains('*') && text.contains(['.', '/']);
    let is_pattern = is_pattern && !text.contains("://");
    let is_allowed = |c: char| is_plain(c) || (is_pattern && "*?[]".contains(c));
    // zsh replaces `=name` by the path of a program.
    match path.chars().all(is_allowed) && !text.starts_with('=') && !slot.fragile {
        true => text.to_owned(),
        false if text.is_empty() => String::new(),
        false => format!("{home}{}", literal(path, slot.place, variables)),
    }
}

/// Whether a text has only numbers and the operators of a simple calculation.
fn is_number(text: &str) -> bool {
    text.split([' ', '+', '-', '*', '/', '%']).all(|number| {
        number.chars().next().is_none_or(|first| first.is_ascii_digit())
            && number.chars().all(|c| c.is_ascii_hexdigit() || "xX.".contains(c))
    })
}

fn is_name(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || "_-./".contains(c)) && !text.contains(PREFIX)
}
