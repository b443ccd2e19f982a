//! Fills in the expressions of a template: `${{ .space.name }}` becomes the space's name.
//!
//! An expression is a minijinja expression without statements, subscripts and arithmetic. So its
//! cost is bounded by its own length and that of its values. An unknown name is an error: when the
//! template is saved if that can be known then, else when a space starts. No error quotes a value,
//! because it may be a secret.
//!
//! In scripts, `command` and the health check, a value stays text: see the module `shell`.

mod command;
mod command_line;
mod expression;
mod invocation;
mod names;
mod parts;
mod script;
mod shell;

use std::collections::{BTreeMap, BTreeSet};

use knot_core::{
    agent::{MAX_SCRIPT, Probe},
    model::Template,
};

pub use self::{
    command::split_command,
    command_line::parse_command,
    names::{Named, Names},
};
use self::{
    expression::{Piece, check_names, pieces},
    names::{BUILT_IN_NAMES, check_name},
    parts::Part,
};
use crate::rules::{self, Violation};

/// Maximum length of one rendered text, in bytes.
const MAX_TEXT_LEN: usize = 256 << 10;
/// Maximum length of all rendered texts of a template, in bytes.
const MAX_TOTAL_LEN: usize = 1 << 20;

/// Returns a violation for every text with an invalid expression or an impossible name.
pub fn violations(template: &Template) -> Vec<Violation> {
    let declared = template.declared();
    let mut violations = Vec::new();
    each(template, |field, text| {
        if let Err(why) = check_names(text, &|parameter| declared.contains_key(parameter)) {
            violations.push(Violation { field: field.to_owned(), message: why });
        }
    });
    violations
}

/// Returns a violation if the health check of a new file has a misspelt name.
///
/// This is not one of the [`violations`]: stored checks can contain any text, and their templates
/// must stay valid.
pub fn violation_when_saved(template: &Template) -> Option<Violation> {
    let Ok(Probe::Exec(command)) = template.health.parse() else { return None };
    let root = |name: &str| name.split('.').next().map(str::to_owned);
    let is_ours = |name: &&String| {
        ["param"].iter().chain(&BUILT_IN_NAMES).any(|known| root(known) == root(name))
    };
    let declared = template.declared();
    let check = |name: &String| check_name(name, &|name| declared.contains_key(name)).err();
    let message = names_in(&command).iter().filter(is_ours).find_map(check)?;
    Some(Violation { field: "health".to_owned(), message })
}

/// Returns the variables that a template names, each with the first field that names it.
pub fn variables(template: &Template) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    let mut add = |field: &str, text: &str| {
        for name in names_in(text) {
            if let Some(variable) = name.strip_prefix("var.") {
                found.entry(variable.to_owned()).or_insert_with(|| field.to_owned());
            }
        }
    };
    each(template, &mut add);
    if let Some(command) = template.health_command().filter(|text| is_valid(template, text)) {
        add("health", &command);
    }
    found
}

/// Returns all names in a text; none if the text has an invalid expression.
pub fn names_in(text: &str) -> BTreeSet<String> {
    let pieces = pieces(text).unwrap_or_default();
    let expressions = pieces.into_iter().filter_map(|piece| match piece {
        Piece::Expression(expression) => Some(expression),
        Piece::Plain(_) => None,
    });
    expressions.flat_map(|expression| expression.names().clone()).collect()
}

/// Fills in the expressions of a template, except those of its [health check](health_command).
///
/// # Errors
/// The field that cannot be filled in, or whose new value is invalid, and why.
pub fn render(template: &Template, names: &Names) -> Result<Template, Violation> {
    let mut renderer = Renderer::new(names);
    let mut filled = template.clone();
    filled.image = renderer.text("image", &template.image)?;
    filled.registry_user = renderer.text("registry_user", &template.registry_user)?;
    filled.network = renderer.text("network", &template.network)?;
    filled.job = renderer.text("job", &template.job)?;
    filled.startup_script =
        renderer.code("startup_script", &template.startup_script, script::write)?;
    filled.shutdown_script =
        renderer.code("shutdown_script", &template.shutdown_script, script::write)?;
    filled.command = renderer.command(&template.command)?;
    for (name, value) in &mut filled.environment {
        *value = renderer.text(&format!("environment/{name}"), value)?;
    }
    for (name, path) in &mut filled.volumes {
        *path = renderer.text(&format!("volumes/{name}"), path)?;
    }
    for (key, value) in filled.services.iter_mut().filter(|(key, _)| has_expressions(key)) {
        *value = renderer.text(&format!("services/{key}"), value)?;
    }
    filled.mounts.clear();
    for (path, source) in &template.mounts {
        let field = format!("mounts/{path}");
        let at = renderer.text(&field, path)?;
        filled.mounts.insert(at, renderer.text(&field, source)?);
    }
    match rules::violations(&as_text(&filled)).into_iter().next() {
        None => Ok(filled),
        Some(violation) if renderer.quotes_secret(&violation) => Err(Violation {
            message: "its expressions have an invalid value (not shown: it contains a secret)"
                .to_owned(),
            ..violation
        }),
        Some(violation) => Err(violation),
    }
}

/// Fills in the expressions of a template's health check; returns `None` if it has none. The result
/// is a command for `/bin/sh`, and may contain secrets.
///
/// A command in which `${{` does not begin valid expressions is returned unchanged.
///
/// # Errors
/// As for [`render`].
pub fn health_command(template: &Template, names: &Names) -> Result<Option<String>, Violation> {
    let command = match template.health_command() {
        Some(command) if is_valid(template, &command) => command,
        other => return Ok(other),
    };
    let command = Renderer::new(names).code("health", &command, shell::write)?;
    if command.len() > MAX_SCRIPT || command.contains('\0') {
        let why = format!("the command has more than {MAX_SCRIPT} bytes, or a zero byte");
        return Err(violation("health", why));
    }
    Ok(Some(command))
}

/// Fills in the expressions of a text that is not a field of the template, such as a password.
///
/// # Errors
/// As for [`render`].
pub fn text(field: &str, text: &str, names: &Names) -> Result<String, Violation> {
    Renderer::new(names).text(field, text)
}

/// Returns a filled template in which the rules do not take a value's `${{` for an expression.
fn as_text(filled: &Template) -> Template {
    let mut copy = filled.clone();
    let scripts = [&mut copy.startup_script, &mut copy.shutdown_script];
    let values = copy.environment.values_mut().chain(copy.services.values_mut());
    for text in scripts.into_iter().chain(&mut copy.command).chain(values) {
        *text = text.replace("${{", "$__");
    }
    copy
}

/// Returns whether an entry of `services`, such as `db/image`, supports expressions.
fn has_expressions(key: &str) -> bool {
    matches!(key.split('/').nth(1), Some("image" | "environment" | "volumes"))
}

fn violation(field: &str, message: String) -> Violation {
    Violation { field: field.to_owned(), message }
}

struct Renderer<'a> {
    names: &'a Names,
    remaining: usize,
    /// The fields whose value contains a secret.
    secret_fields: BTreeSet<String>,
}

impl<'a> Renderer<'a> {
    fn new(names: &'a Names) -> Self {
        Self { names, remaining: MAX_TOTAL_LEN, secret_fields: BTreeSet::new() }
    }

    fn text(&mut self, field: &str, text: &str) -> Result<String, Violation> {
        self.parts(field, text).map(|parts| parts::join(&parts))
    }

    /// Fills in a text that an interpreter reads. `write` keeps its values from becoming code.
    fn code(
        &mut self,
        field: &str,
        text: &str,
        write: fn(&[Part]) -> Result<String, String>,
    ) -> Result<String, Violation> {
        write(&self.parts(field, text)?).map_err(|why| violation(field, why))
    }

    fn command(&mut self, words: &[String]) -> Result<Vec<String>, Violation> {
        let words: Result<Vec<_>, _> =
            words.iter().map(|word| self.parts("command", word)).collect();
        command::write(&words?).map_err(|why| violation("command", why))
    }

    fn parts(&mut self, field: &str, text: &str) -> Result<Vec<Part>, Violation> {
        let violation = |why: String| violation(field, why);
        let (mut parts, mut len) = (Vec::new(), 0);
        for piece in pieces(text).map_err(violation)? {
            let more = match piece {
                Piece::Plain(plain) => vec![Part::Code(plain.to_owned())],
                Piece::Expression(expression) => {
                    let mut secret = false;
                    for name in expression.names() {
                        let missing = || violation(self.names.missing(name));
                        secret |= self.names.get(name).ok_or_else(missing)?.secret;
                    }
                    if secret {
                        self.secret_fields.insert(field.to_owned());
                    }
                    expression.eval(self.names, secret).map_err(violation)?
                }
            };
            len += parts::join(&more).len();
            if len > MAX_TEXT_LEN {
                return Err(violation(format!("the value has more than {MAX_TEXT_LEN} bytes")));
            }
            parts.extend(more.into_iter().filter(|part| *part != Part::Code(String::new())));
        }
        self.remaining = self.remaining.checked_sub(len).ok_or_else(|| {
            violation(format!(
                "the values of the template have more than {MAX_TOTAL_LEN} bytes in total"
            ))
        })?;
        Ok(parts)
    }

    /// Returns whether the message of a violation may quote a secret. For a map, the message may
    /// quote another entry.
    fn quotes_secret(&self, violation: &Violation) -> bool {
        let map = |field: &str| field.split('/').next().map(str::to_owned);
        self.secret_fields.iter().any(|field| map(field) == map(&violation.field))
            || (violation.field.starts_with("mounts/") && !self.secret_fields.is_empty())
    }
}

/// Whether all expressions in a text are valid in this template.
fn is_valid(template: &Template, text: &str) -> bool {
    let declared = template.declared();
    check_names(text, &|parameter| declared.contains_key(parameter)).is_ok()
}

/// Calls `with` for every text of a template in which `${{` must begin an expression.
fn each(template: &Template, mut with: impl FnMut(&str, &str)) {
    with("image", &template.image);
    with("registry_user", &template.registry_user);
    with("network", &template.network);
    with("job", &template.job);
    with("startup_script", &template.startup_script);
    with("shutdown_script", &template.shutdown_script);
    template.command.iter().for_each(|word| with("command", word));
    for (name, value) in &template.environment {
        with(&format!("environment/{name}"), value);
    }
    for (name, path) in &template.volumes {
        with(&format!("volumes/{name}"), path);
    }
    for (path, source) in &template.mounts {
        let field = format!("mounts/{path}");
        with(&field, path);
        with(&field, source);
    }
    for (key, value) in template.services.iter().filter(|(key, _)| has_expressions(key)) {
        with(&format!("services/{key}"), value);
    }
}

#[cfg(test)]
mod tests;
