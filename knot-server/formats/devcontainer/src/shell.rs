//! Expands `$NAME` and `${NAME:-default}` in Dockerfiles, Features and Compose files.

use std::{cell::Cell, iter::Peekable, str::Chars};

use crate::report::quote;

/// Maximum number of `${…}` inside each other.
const MAX_DEPTH: usize = 16;
/// Maximum number of bytes that variables and other references may add in one operation.
const MAX_EXPANSION: usize = 8 << 20;
/// How many bytes that are only looked at count as one that is kept.
pub(crate) const COPIES_PER_BYTE: usize = 16;

/// The cause of the failure once a [`Budget`] is spent.
pub(crate) const TOO_LARGE: &str =
    "variables and references expand to too much text: the limit is 8 MiB, so use fewer";

/// A limit of expansions. Each variable can double the one before, so a short file could fill the memory.
#[derive(Debug, Default)]
pub(crate) struct Budget(Cell<usize>);

impl Budget {
    pub(crate) fn spend(&self, bytes: usize) -> Result<(), String> {
        self.0.set(self.0.get().saturating_add(bytes));
        if self.is_spent() { Err(TOO_LARGE.to_owned()) } else { Ok(()) }
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.0.get() > MAX_EXPANSION
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// The inside of double quotes in a Dockerfile.
    Quoted,
    /// A value of a Compose file: only `$` is special, and `$$` stands for it.
    Compose,
}

/// Returns the value of a variable, if it is set.
pub(crate) type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Expands a text, or returns why that is not possible. The reason has no value of a variable.
pub(crate) fn expand(
    text: &str,
    dialect: Dialect,
    lookup: Lookup<'_>,
    budget: &Budget,
) -> Result<String, String> {
    expand_noting(text, dialect, lookup, &|_| {}, budget)
}

/// [Expands](expand) a text, and calls `unset` for each variable that is not set and has no default.
pub(crate) fn expand_noting(
    text: &str,
    dialect: Dialect,
    lookup: Lookup<'_>,
    unset: &dyn Fn(&str),
    budget: &Budget,
) -> Result<String, String> {
    // A look-up copies the value, even if the text only asks whether it is set.
    let is_refused = Cell::new(false);
    let lookup = &|name: &str| {
        is_refused.set(budget.is_spent());
        let value = if is_refused.get() { None } else { lookup(name) };
        value.inspect(|value| drop(budget.spend(value.len() / COPIES_PER_BYTE)))
    };
    let mut expander = Expander { rest: text.chars().peekable(), dialect, lookup, unset, budget };
    let expanded = expander.until(None, 0, true);
    if is_refused.get() { Err(TOO_LARGE.to_owned()) } else { expanded }
}

struct Expander<'a> {
    rest: Peekable<Chars<'a>>,
    dialect: Dialect,
    lookup: Lookup<'a>,
    unset: &'a dyn Fn(&str),
    budget: &'a Budget,
}

impl Expander<'_> {
    /// Expands up to the character `end`. A part that is not `used` looks nothing up.
    fn until(&mut self, end: Option<char>, depth: usize, used: bool) -> Result<String, String> {
        if depth > MAX_DEPTH {
            return Err(format!(
                "variables are too deeply nested: expected at most {MAX_DEPTH} levels"
            ));
        }
        let escape = (self.dialect == Dialect::Quoted).then_some('\\');
        let (mut result, mut braces) = (String::new(), 0_usize);
        while let Some(next) = self.rest.next() {
            match next {
                '{' if self.dialect == Dialect::Compose => {
                    braces += 1;
                    result.push(next);
                }
                '}' if braces > 0 => {
                    braces -= 1;
                    result.push(next);
                }
                _ if Some(next) == end => return Ok(result),
                '$' => result.push_str(&self.variable(depth, used)?),
                _ if Some(next) == escape => {
                    let escaped = self.rest.next_if(|c| ['"', '$', next].contains(c));
                    result.push(escaped.unwrap_or(next));
                }
                _ => result.push(next),
            }
        }
        end.map_or(Ok(result), |end| Err(format!("a closing `{end}` is missing: add it")))
    }

    /// Expands what follows a `$`.
    fn variable(&mut self, depth: usize, used: bool) -> Result<String, String> {
        if self.dialect == Dialect::Compose && self.rest.next_if_eq(&'$').is_some() {
            return Ok("$".to_owned());
        }
        let has_braces = self.rest.next_if_eq(&'{').is_some();
        if !has_braces && !self.rest.peek().is_some_and(|c| c.is_ascii_alphabetic() || *c == '_') {
            return Ok("$".to_owned());
        }
        let is_name = |c: &char| c.is_ascii_alphanumeric() || *c == '_';
        let name: String = std::iter::from_fn(|| self.rest.next_if(is_name)).collect();
        if self.dialect == Dialect::Compose && name.starts_with(|c: char| c.is_ascii_digit()) {
            return Err("invalid variable: expected a name that begins with a letter".to_owned());
        }
        let value = if used && !self.budget.is_spent() { (self.lookup)(&name) } else { None };
        self.budget.spend(value.as_ref().map_or(0, String::len))?;
        if !has_braces || (!name.is_empty() && self.rest.next_if_eq(&'}').is_some()) {
            if used && value.is_none() {
                (self.unset)(&name);
            }
            return Ok(value.unwrap_or_default());
        }
        let empty_is_unset = self.rest.next_if_eq(&':').is_some();
        let value = value.filter(|value| !(empty_is_unset && value.is_empty()));
        let name = quote(&name);
        match self.rest.next().filter(|_| !name.is_empty()) {
            Some('-') => {
                let default = self.until(Some('}'), depth + 1, used && value.is_none())?;
                Ok(value.unwrap_or(default))
            }
            Some('+') => {
                let other = self.until(Some('}'), depth + 1, used && value.is_some())?;
                Ok(value.map(|_| other).unwrap_or_default())
            }
            Some('?') => {
                let message = quote(&self.until(Some('}'), depth + 1, false)?);
                let message = if message.is_empty() { message } else { format!(" ({message})") };
                let value = if used { value } else { Some(String::new()) };
                let place = if self.dialect == Dialect::Compose { " in `.env`" } else { "" };
                value.ok_or_else(|| {
                    (self.unset)(&name);
                    format!("the variable {name} is not set{message}: set it{place}")
                })
            }
            _ => Err(format!(
                "cannot expand `${{{name}…`: expected ${{NAME}}, ${{NAME:-default}}, \
                 ${{NAME:+other}} or ${{NAME:?message}}"
            )),
        }
    }
}
