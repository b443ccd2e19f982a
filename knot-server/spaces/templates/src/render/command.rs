//! Writes the words of a template's `command`. Only the script of a shell is code.

use super::{
    expression::{check_names, pieces},
    invocation::{self, Script},
    parts::{Form, Part, is_plain},
    shell,
};

/// Stands for an expression while a command is split. No valid command contains it.
const MASK: &str = "\0";

/// Splits a `command` that is given as a string into words, as a shell does. An expression is never
/// split, and keeps its quotes. Returns `None` if a quote is not closed.
pub fn split_command(text: &str) -> Option<Vec<String>> {
    // The expressions may be quoted for the split, as in `"${{ .var.a | default(\"b\") }}"`.
    let words = shlex::split(text);
    let is_valid = |word: &String| check_names(word, &|_| true).is_ok();
    let is_intact = words.as_ref().is_some_and(|words| words.iter().all(is_valid));
    if is_intact || pieces(text).is_err() || text.contains(MASK) {
        return words;
    }
    let (mut masked, mut expressions, mut rest) = (String::new(), Vec::new(), text);
    while let Some((before, after)) = rest.split_once("${{") {
        let (source, after) = after.split_once("}}")?;
        masked.push_str(&format!("{before}{MASK}{}{MASK}", expressions.len()));
        expressions.push(format!("${{{{{source}}}}}"));
        rest = after;
    }
    let unmask = |word: &String| {
        let expression = |number: &str| expressions.get(number.parse::<usize>().ok()?).cloned();
        let part = |(at, part): (usize, &str)| match at % 2 {
            0 => Some(part.to_owned()),
            _ => expression(part),
        };
        word.split(MASK).enumerate().map(part).collect::<Option<String>>()
    };
    shlex::split(&(masked + rest))?.iter().map(unmask).collect()
}

/// Returns the program and its arguments.
///
/// # Errors
/// A value cannot be passed safely where it stands in a shell's script.
pub(super) fn write(words: &[Vec<Part>]) -> Result<Vec<String>, String> {
    let mut written: Vec<_> = words.iter().map(|parts| word(parts)).collect();
    if let Some(Script::Word(at)) = invocation::script(&written)
        && let Some((script, parts)) = written.get_mut(at).zip(words.get(at))
    {
        *script = shell::write(parts)?;
    }
    Ok(written)
}

/// Returns a word that no shell reads. It is one word already, so `quote` adds its quotes only if
/// the word is written in some other language, as in `print(${{ .var.a | quote }})`.
fn word(parts: &[Part]) -> String {
    let has_syntax = |part: &Part| matches!(part, Part::Code(code) if !code.chars().all(is_plain));
    let has_syntax = parts.iter().any(has_syntax);
    let text = |part: &Part| match part {
        Part::Value(value) if value.form == Form::Quote && !has_syntax => value.text.clone(),
        other => other.text(),
    };
    parts.iter().map(text).collect()
}
