//! Fills in the expressions of a template: `${{ .space.name }}` becomes the space's name.
//!
//! An expression is a minijinja expression without statements, subscripts and arithmetic. So its
//! cost is bounded by its own length and that of its values. An unknown name is an error: when the
//! template is saved if that can be known then, else when a space starts. No error quotes a value,
//! because it may be a secret.

mod expression;
mod names;

use std::collections::{BTreeMap, BTreeSet};

use knot_core::model::Template;

use self::expression::{Piece, pieces};
pub use self::names::{Named, Names};
use crate::rules::{self, Violation};

/// Maximum length of one rendered text, in bytes.
const MAX_TEXT_LEN: usize = 256 << 10;
/// Maximum length of all rendered texts of a template, in bytes.
const MAX_TOTAL_LEN: usize = 1 << 20;

/// The names that expressions can use in addition to variables and parameters.
const BUILT_IN_NAMES: [&str; 17] = [
    "space.id",
    "space.name",
    "space.first_boot",
    "template.id",
    "template.name",
    "user.id",
    "user.name",
    "user.username",
    "user.timezone",
    "server.id",
    "server.name",
    "server.zone",
    "server.url",
    "server.agent_endpoint",
    "space.owner",
    "space.zone",
    "template.platform",
];

/// Returns a violation for every text with an invalid expression or an impossible name.
pub fn violations(template: &Template) -> Vec<Violation> {
    let declared = template.declared();
    let mut violations = Vec::new();
    each(template, |field, text| {
        let result = pieces(text).and_then(|pieces| {
            for piece in pieces {
                let Piece::Expression(expression) = piece else { continue };
                for name in expression.names() {
                    check_name(name, &|parameter| declared.contains_key(parameter))?;
                }
            }
            Ok(())
        });
        if let Err(why) = result {
            violations.push(Violation { field: field.to_owned(), message: why });
        }
    });
    violations
}

/// Returns the variables that a template names, each with the first field that names it.
pub fn variables(template: &Template) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    each(template, |field, text| {
        for name in names_in(text) {
            if let Some(variable) = name.strip_prefix("var.") {
                found.entry(variable.to_owned()).or_insert_with(|| field.to_owned());
            }
        }
    });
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

/// Fills in the expressions of a template.
///
/// # Errors
/// The field that cannot be filled in, or whose new value is invalid, and why.
pub fn render(template: &Template, names: &Names) -> Result<Template, Violation> {
    let mut renderer = Renderer { names, remaining: MAX_TOTAL_LEN, secret_fields: BTreeSet::new() };
    let mut filled = template.clone();
    filled.image = renderer.text("image", &template.image)?;
    filled.registry_user = renderer.text("registry_user", &template.registry_user)?;
    filled.network = renderer.text("network", &template.network)?;
    filled.job = renderer.text("job", &template.job)?;
    filled.startup_script = renderer.text("startup_script", &template.startup_script)?;
    filled.shutdown_script = renderer.text("shutdown_script", &template.shutdown_script)?;
    for word in &mut filled.command {
        *word = renderer.text("command", word)?;
    }
    for (name, value) in &mut filled.environment {
        *value = renderer.text(&format!("environment/{name}"), value)?;
    }
    for (name, path) in &mut filled.volumes {
        *path = renderer.text(&format!("volumes/{name}"), path)?;
    }
    filled.mounts.clear();
    for (path, source) in &template.mounts {
        let field = format!("mounts/{path}");
        let at = renderer.text(&field, path)?;
        filled.mounts.insert(at, renderer.text(&field, source)?);
    }
    match rules::violations(&filled).into_iter().next() {
        None => Ok(filled),
        Some(violation) if renderer.quotes_secret(&violation) => Err(Violation {
            message: "its expressions have an invalid value (not shown: it contains a secret)"
                .to_owned(),
            ..violation
        }),
        Some(violation) => Err(violation),
    }
}

/// Fills in the expressions of a text that is not a field of the template, such as a password.
///
/// # Errors
/// As for [`render`].
pub fn text(field: &str, text: &str, names: &Names) -> Result<String, Violation> {
    Renderer { names, remaining: MAX_TOTAL_LEN, secret_fields: BTreeSet::new() }.text(field, text)
}

struct Renderer<'a> {
    names: &'a Names,
    remaining: usize,
    /// The fields whose value contains a secret.
    secret_fields: BTreeSet<String>,
}

impl Renderer<'_> {
    fn text(&mut self, field: &str, text: &str) -> Result<String, Violation> {
        let violation = |why: String| Violation { field: field.to_owned(), message: why };
        let mut filled = String::new();
        for piece in pieces(text).map_err(violation)? {
            match piece {
                Piece::Plain(plain) => filled.push_str(plain),
                Piece::Expression(expression) => {
                    for name in expression.names() {
                        match self.names.get(name) {
                            Some(value) if value.secret => {
                                self.secret_fields.insert(field.to_owned());
                            }
                            Some(_) => {}
                            None => return Err(violation(self.names.missing(name))),
                        }
                    }
                    filled.push_str(&expression.eval(self.names).map_err(violation)?);
                }
            }
            if filled.len() > MAX_TEXT_LEN {
                return Err(violation(format!("the value has more than {MAX_TEXT_LEN} bytes")));
            }
        }
        self.remaining = self.remaining.checked_sub(filled.len()).ok_or_else(|| {
            violation(format!(
                "the values of the template have more than {MAX_TOTAL_LEN} bytes in total"
            ))
        })?;
        Ok(filled)
    }

    /// Returns whether the message of a violation may quote a secret. For a map, the message may
    /// quote another entry.
    fn quotes_secret(&self, violation: &Violation) -> bool {
        let map = |field: &str| field.split('/').next().map(str::to_owned);
        self.secret_fields.iter().any(|field| map(field) == map(&violation.field))
            || (violation.field.starts_with("mounts/") && !self.secret_fields.is_empty())
    }
}

/// Checks that a name can exist; `declares` tells whether the template declares a parameter.
fn check_name(name: &str, declares: &dyn Fn(&str) -> bool) -> Result<(), String> {
    match name.split_once('.') {
        Some(("var", variable)) if !variable.contains('.') => Ok(()),
        Some(("param", parameter)) if declares(parameter) => Ok(()),
        Some(("param", parameter)) => {
            Err(format!("unknown parameter `.param.{parameter}`: the template does not declare it"))
        }
        _ if BUILT_IN_NAMES.contains(&name) => Ok(()),
        _ => Err(format!(
            "unknown name `.{name}`: expected .var.NAME, .param.NAME, .{}",
            BUILT_IN_NAMES.join(", .")
        )),
    }
}

/// Calls `with` for every text of a template that may contain expressions.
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
}

#[cfg(test)]
mod tests;
