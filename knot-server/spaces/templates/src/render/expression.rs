//! A single expression: what is between `${{` and `}}`.

use std::{cell::OnceCell, collections::BTreeSet};

use minijinja::{Environment, ErrorKind, UndefinedBehavior, Value};

use super::{
    names::{Names, check_name},
    parts::{Part, Splitter, json},
};

/// Maximum length of an expression, in bytes.
const MAX_EXPRESSION_LEN: usize = 500;
/// Maximum number of minijinja instructions that an expression may run.
const MAX_INSTRUCTIONS: u64 = 10_000;

/// A part of a text: plain text or an expression.
pub(super) enum Piece<'a> {
    Plain(&'a str),
    Expression(Expression),
}

/// An expression with valid syntax.
pub(super) struct Expression {
    source: String,
    /// The expression as errors show it.
    shown: String,
    names: BTreeSet<String>,
}

/// Splits a text into plain parts and expressions.
///
/// # Errors
/// Why an expression in it is invalid.
pub(super) fn pieces(text: &str) -> Result<Vec<Piece<'_>>, String> {
    let mut pieces = Vec::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("${{") {
        let (source, after) = after
            .split_once("}}")
            .ok_or_else(|| "an expression has no closing }} after ${{".to_owned())?;
        pieces.push(Piece::Plain(before));
        pieces.push(Piece::Expression(Expression::read(source)?));
        rest = after;
    }
    pieces.push(Piece::Plain(rest));
    Ok(pieces)
}

/// Checks the expressions of a text, and that their names can exist.
pub(super) fn check_names(text: &str, declares: &dyn Fn(&str) -> bool) -> Result<(), String> {
    for piece in pieces(text)? {
        let Piece::Expression(expression) = piece else { continue };
        expression.names().iter().try_for_each(|name| check_name(name, declares))?;
    }
    Ok(())
}

impl Expression {
    fn read(source: &str) -> Result<Self, String> {
        let shown = || format!("`${{{{{}}}}}`", source.chars().take(80).collect::<String>());
        if source.len() > MAX_EXPRESSION_LEN {
            return Err(format!(
                "the expression {} is too long: expected at most {MAX_EXPRESSION_LEN} bytes",
                shown()
            ));
        }
        let invalid = |why: &str| {
            let shown = shown();
            format!("invalid expression {shown}: {why}; write it like ${{{{ .space.name }}}}")
        };
        let source = plain(source).map_err(invalid)?;
        with_environment(|environment| {
            let expression = environment
                .compile_expression(&source)
                .map_err(|error| invalid(error.detail().unwrap_or("syntax error")))?;
            let names = expression.undeclared_variables(true).into_iter().collect();
            Ok(Self { source: source.clone(), shown: shown(), names })
        })
    }

    /// Returns the names in the expression, such as `space.name`.
    pub(super) fn names(&self) -> &BTreeSet<String> {
        &self.names
    }

    /// Evaluates the expression. `secret` tells whether one of its names is a secret.
    pub(super) fn eval(&self, names: &Names, secret: bool) -> Result<Vec<Part>, String> {
        let values = names.value();
        let eval = |source: &str| {
            with_environment(|environment| {
                environment.compile_expression(source)?.eval(values.clone())
            })
        };
        let result = eval(&self.source).map_err(|error| match error.kind() {
            ErrorKind::OutOfFuel => "evaluating an expression takes too long",
            // The message of the original error may quote a value.
            _ => "evaluating an expression failed: use only the filters that the book lists",
        })?;
        let splitter = Splitter { eval: &|source| eval(source).ok(), secret, shown: &self.shown };
        Ok(splitter.split(&self.source, result.to_string()))
    }
}

/// Returns the expression without the dots at the beginning of its names. Rejects everything whose
/// cost is not bounded by the length of the texts in it.
fn plain(source: &str) -> Result<String, &'static str> {
    let mut plain = String::with_capacity(source.len());
    let mut quote = None;
    let mut before = ' ';
    for c in source.trim().chars() {
        if let Some(end) = quote {
            match c {
                '\\' => return Err("a string in it has a backslash"),
                c if c == end => quote = None,
                _ => {}
            }
            plain.push(c);
            before = c;
            continue;
        }
        match c {
            '"' | '\'' => {
                quote = Some(c);
                plain.push(c);
            }
            // A dot at the beginning of a name, as in `.space.name`.
            '.' if !(before.is_ascii_alphanumeric() || before == '_') => {}
            c if c.is_ascii_alphanumeric() || "_. |(),~=!<>\n\t".contains(c) => plain.push(c),
            _ => return Err("it has an unsupported character"),
        }
        before = c;
    }
    match (quote, plain.trim().is_empty()) {
        (Some(_), _) => Err("it has an unclosed string"),
        (None, true) => Err("it is empty"),
        (None, false) => Ok(plain),
    }
}

fn with_environment<T>(with: impl FnOnce(&Environment<'static>) -> T) -> T {
    thread_local! {
        static ENVIRONMENT: OnceCell<Environment<'static>> = const { OnceCell::new() };
    }
    ENVIRONMENT.with(|cell| with(cell.get_or_init(environment)))
}

fn environment() -> Environment<'static> {
    let mut environment = Environment::empty();
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    environment.set_fuel(Some(MAX_INSTRUCTIONS));
    environment.add_filter("upper", |text: String| text.to_uppercase());
    environment.add_filter("lower", |text: String| text.to_lowercase());
    environment.add_filter("trim", |text: String| text.trim().to_owned());
    environment.add_filter("json", |text: String| json(&text));
    environment.add_filter("quote", |text: String| json(&text));
    environment.add_filter("raw", |value: Value| value);
    environment.add_filter(
        "default",
        |value: Value, other: Value| {
            if value.is_true() { value } else { other }
        },
    );
    environment
}
