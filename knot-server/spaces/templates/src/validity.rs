//! Validates templates, as far as that is possible without an engine. Applied files, merges and
//! starts all use these rules.

use knot_core::model::{ParameterKind, Template};
use regex::Regex;

use super::{
    render,
    rules::{self, Violation},
};

/// Maximum size of a compiled pattern, in bytes.
const MAX_PATTERN_SIZE: usize = 1 << 20;

/// Returns every rule that a template violates, including the rules for expressions and patterns.
pub fn violations(template: &Template) -> Vec<Violation> {
    let mut broken = rules::violations(template);
    broken.extend(render::violations(template));
    for (name, parameter) in template.declared() {
        if let Err(why) = compile(&parameter.pattern) {
            broken.push(Violation { field: format!("parameters/{name}/pattern"), message: why });
        } else if let Some(default) = &parameter.default
            && parameter.kind == ParameterKind::Text
            && let Err(why) = matches(&parameter.pattern, default)
        {
            broken.push(Violation { field: format!("parameters/{name}/default"), message: why });
        }
    }
    broken
}

/// Checks that a complete value matches a pattern. The empty pattern matches any value.
///
/// # Errors
/// A message for the user who supplied the value.
pub fn matches(pattern: &str, value: &str) -> Result<(), String> {
    match compile(pattern)? {
        Some(regex) if !regex.is_match(value) => Err(format!("must match the pattern {pattern}")),
        _ => Ok(()),
    }
}

fn compile(pattern: &str) -> Result<Option<Regex>, String> {
    if pattern.is_empty() {
        return Ok(None);
    }
    let regex =
        regex::RegexBuilder::new(&format!("^(?:{pattern})$")).size_limit(MAX_PATTERN_SIZE).build();
    regex.map(Some).map_err(|_| format!("invalid or too complex regular expression `{pattern}`"))
}
