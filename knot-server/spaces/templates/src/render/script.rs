//! Writes a startup or shutdown script for the interpreter that its first line names.

use super::{
    invocation::{is_shell, program},
    parts::{self, Form, Part, Value, is_plain, is_plain_text},
    shell,
};

/// Interpreters in whose strings `\uXXXX` stands for any character, without their versions.
const UNICODE_ESCAPES: [&str; 7] = ["python", "pypy", "node", "nodejs", "deno", "bun", "ruby"];

/// Returns the script.
///
/// # Errors
/// A value cannot be passed safely where it stands.
pub(super) fn write(parts: &[Part]) -> Result<String, String> {
    let text = parts::join(parts);
    let first_line = text.lines().next().and_then(|line| line.strip_prefix("#!"));
    let is_whole_script = match parts {
        [Part::Value(_)] => true,
        [Part::Value(_), Part::Code(rest)] => rest.trim().is_empty(),
        _ => false,
    };
    match first_line.and_then(interpreter) {
        Some(name) if !is_shell(name) && !is_whole_script => {
            let name = name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
            let write = |part: &Part| match part {
                Part::Code(code) => Ok(code.clone()),
                Part::Value(value) => foreign(value, UNICODE_ESCAPES.contains(&name)),
            };
            parts.iter().map(write).collect()
        }
        _ => shell::write(parts),
    }
}

/// Returns the name of the interpreter in the rest of a `#!` line.
fn interpreter(line: &str) -> Option<&str> {
    let is_program = |word: &&str| !word.starts_with('-') && !word.contains('=');
    let mut names = line.split_whitespace().filter(is_program).map(program);
    names.find(|name| !["env", "busybox"].contains(name))
}

/// Writes a value for a language that knot does not parse. The result has no character with a
/// meaning, except for the quotes that a filter asks for. So it is harmless wherever it stands.
fn foreign(value: &Value, has_escapes: bool) -> Result<String, String> {
    let is_string = matches!(value.form, Form::Quote | Form::Json | Form::InString);
    if !(is_plain_text(&value.text) || (is_string && has_escapes)) {
        let remedy = if has_escapes { "write it as a string with `| quote`, or " } else { "" };
        return Err(format!(
            "the value of {} has special characters, and the script is not a shell script: \
             {remedy}pass the value in `environment`",
            value.shown
        ));
    }
    let escape = |c: char| match is_plain(c) || c == ' ' || c.len_utf16() > 1 {
        true => c.to_string(),
        false => format!("\\u{:04x}", u32::from(c)),
    };
    let text: String = value.text.chars().map(escape).collect();
    Ok(if matches!(value.form, Form::Quote | Form::Json) { format!("\"{text}\"") } else { text })
}
