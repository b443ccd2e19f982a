//! Splits the arguments of instructions into words, and expands their variables, as BuildKit does.

use std::{iter::Peekable, str::Chars};

use crate::{
    report::quote,
    shell::{Budget, COPIES_PER_BYTE},
    variables::Variables,
};

/// Maximum number of quotes and `${…}` inside each other.
const MAX_DEPTH: usize = 16;

/// The values of an instruction's variables.
pub(super) struct Scope<'a> {
    pub(super) escape: char,
    /// The first of these that has a variable decides.
    pub(super) variables: [&'a Variables; 2],
    /// Whether a base image may set further variables, so that `${NAME:?}` is not yet an error.
    pub(super) is_incomplete: bool,
    pub(super) budget: &'a Budget,
}

impl Scope<'_> {
    /// Expands a word, and removes its quotes.
    pub(super) fn expand(&self, word: &str) -> Result<String, String> {
        self.expander(word, self.escape, true).until(None, Escapes::Remove, 0)
    }

    /// Expands a here-document, in which quotes are ordinary characters.
    pub(super) fn expand_document(&self, text: &str) -> Result<String, String> {
        self.expander(text, '\\', false).until(None, Escapes::Remove, 0)
    }

    fn expander<'a>(&'a self, text: &'a str, escape: char, has_quotes: bool) -> Expander<'a> {
        Expander { scope: self, rest: text.chars().peekable(), escape, has_quotes }
    }
}

/// Returns the words of a text. They keep their quotes.
pub(super) fn split(mut text: &str, escape: char) -> Vec<&str> {
    let next = || {
        let word;
        (word, text) = first(text, escape);
        Some(word).filter(|word| !word.is_empty())
    };
    std::iter::from_fn(next).collect()
}

/// Returns the first word of a text with its quotes, and the rest without white space before it.
pub(super) fn first(text: &str, escape: char) -> (&str, &str) {
    let (mut quote, mut is_escaped) = (None, false);
    let ends_word = |c: char| {
        match quote {
            _ if std::mem::take(&mut is_escaped) => {}
            None | Some('"') if c == escape => is_escaped = true,
            None if c == '"' || c == '\'' => quote = Some(c),
            None => return c.is_whitespace(),
            Some(open) => quote = Some(open).filter(|open| *open != c),
        }
        false
    };
    let text = text.trim_start();
    text.split_once(ends_word).map_or((text, ""), |(word, rest)| (word, rest.trim_start()))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Escapes {
    Remove,
    /// For a pattern, in which they also escape wildcards.
    Keep,
}

struct Expander<'a> {
    scope: &'a Scope<'a>,
    rest: Peekable<Chars<'a>>,
    escape: char,
    has_quotes: bool,
}

impl Expander<'_> {
    /// Expands up to the character `end`.
    fn until(
        &mut self,
        end: Option<char>,
        escapes: Escapes,
        depth: usize,
    ) -> Result<String, String> {
        if depth > MAX_DEPTH {
            return Err(format!(
                "variables are too deeply nested: expected at most {MAX_DEPTH} levels"
            ));
        }
        let (mut result, is_quoted) = (String::new(), end == Some('"'));
        let opens_quotes = self.has_quotes && !is_quoted;
        while let Some(next) = self.rest.next() {
            match next {
                _ if Some(next) == end => return Ok(result),
                '$' => result += &self.variable(depth + 1)?,
                '"' if opens_quotes => result += &self.until(Some('"'), escapes, depth + 1)?,
                '\'' if opens_quotes => {
                    result.extend(std::iter::from_fn(|| self.rest.next_if(|c| *c != '\'')));
                    self.rest.next().ok_or_else(|| missing('\''))?;
                }
                _ if next == self.escape => {
                    let escaped = self.rest.next_if(|c| !is_quoted || ['"', '$', next].contains(c));
                    let stays = escapes == Escapes::Keep || (is_quoted && escaped.is_none());
                    result.extend(stays.then_some(next).into_iter().chain(escaped));
                }
                _ => result.push(next),
            }
        }
        end.map_or(Ok(result), |end| Err(missing(end)))
    }

    /// Expands what follows a `$`.
    fn variable(&mut self, depth: usize) -> Result<String, String> {
        let has_braces = self.rest.next_if_eq(&'{').is_some();
        let name = self.name();
        if name.is_empty() {
            return if has_braces { Err(unknown_form(&name)) } else { Ok("$".to_owned()) };
        }
        let value = self.scope.variables.iter().find_map(|it| it.get(&name)).map(String::as_str);
        self.scope.budget.spend(value.map_or(0, str::len))?;
        let text = value.unwrap_or_default();
        if !has_braces || self.rest.next_if_eq(&'}').is_some() {
            return Ok(text.to_owned());
        }
        let has_colon = self.rest.next_if_eq(&':').is_some();
        let is_set = value.is_some() && !(has_colon && text.is_empty());
        match self.rest.next() {
            Some(operator @ ('-' | '+' | '?')) => {
                let word = self.until(Some('}'), Escapes::Remove, depth)?;
                match (operator, is_set) {
                    ('-', false) | ('+', true) => Ok(word),
                    ('?', false) if !self.scope.is_incomplete => {
                        let message = if word.is_empty() { word } else { format!(" ({word})") };
                        let what = quote(&format!("{name} is not set{message}"));
                        Err(format!("the variable {what}: set it"))
                    }
                    _ => Ok(text.to_owned()),
                }
            }
            Some(operator @ ('#' | '%' | '/')) if !has_colon => self.edit(text, operator, depth),
            _ => Err(unknown_form(&name)),
        }
    }

    /// Reads the name of a variable. As in a shell, `1` and `?` are names too.
    fn name(&mut self) -> String {
        if let Some(special) = self.rest.next_if(|c| "@*#?-$!".contains(*c)) {
            return special.into();
        }
        let is_number = self.rest.peek().is_some_and(char::is_ascii_digit);
        let belongs =
            |c: &char| c.is_ascii_digit() || (!is_number && (c.is_alphabetic() || *c == '_'));
        std::iter::from_fn(|| self.rest.next_if(belongs)).collect()
    }

    /// Expands the rest of `${NAME#prefix}`, `${NAME%suffix}` or `${NAME/pattern/replacement}`.
    fn edit(&mut self, value: &str, operator: char, depth: usize) -> Result<String, String> {
        let is_doubled = self.rest.next_if_eq(&operator).is_some();
        let end = if operator == '/' { '/' } else { '}' };
        let mut pattern = Pattern::parse(&self.until(Some(end), Escapes::Keep, depth)?);
        let (mut value, budget) = (Vec::from_iter(value.chars()), self.scope.budget);
        if operator == '/' {
            let replacement = self.until(Some('}'), Escapes::Keep, depth)?;
            return pattern.replace(&value, &replacement, is_doubled, budget);
        }
        if operator == '%' {
            pattern.0.reverse();
            value.reverse();
        }
        let lengths = pattern.prefixes(&value, budget)?;
        let length = if is_doubled { lengths.last() } else { lengths.first() };
        let kept = value.into_iter().skip(length.copied().unwrap_or(0));
        Ok(if operator == '%' { kept.rev().collect() } else { kept.collect() })
    }
}

fn missing(end: char) -> String {
    format!("a closing `{end}` is missing: add it")
}

fn unknown_form(name: &str) -> String {
    format!(
        "cannot expand `${{{}…`: expected }}, or one of :- :+ :? # % / after a name",
        quote(name)
    )
}

struct Pattern(Vec<Part>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Literal(char),
    AnyCharacter,
    AnyText,
}

impl Pattern {
    fn parse(text: &str) -> Self {
        let mut rest = text.chars();
        let next = || {
            Some(match rest.next()? {
                '*' => Part::AnyText,
                '?' => Part::AnyCharacter,
                '\\' => Part::Literal(rest.next()?),
                other => Part::Literal(other),
            })
        };
        Self(std::iter::from_fn(next).collect())
    }

    /// Returns the lengths of all prefixes of a text that match, in ascending order.
    fn prefixes(&self, text: &[char], budget: &Budget) -> Result<Vec<usize>, String> {
        let mut lengths = vec![0];
        for part in &self.0 {
            let Some(&shortest) = lengths.first() else { break };
            let fits = |c: &char| [Part::AnyCharacter, Part::Literal(*c)].contains(part);
            if *part == Part::AnyText {
                lengths = (shortest..=text.len()).collect();
            } else {
                lengths.retain(|length| text.get(*length).is_some_and(fits));
                lengths.iter_mut().for_each(|length| *length += 1);
            }
            budget.spend(lengths.len().div_ceil(COPIES_PER_BYTE))?;
        }
        Ok(lengths)
    }

    /// Replaces the first match, or all. Each is as long as possible.
    fn replace(
        &self,
        mut text: &[char],
        replacement: &str,
        all: bool,
        budget: &Budget,
    ) -> Result<String, String> {
        let mut result = String::new();
        while let Some((first, after_first)) = text.split_first() {
            let Some(length) = self.prefixes(text, budget)?.pop().filter(|length| *length > 0)
            else {
                result.push(*first);
                text = after_first;
                continue;
            };
            budget.spend(replacement.len())?;
            result += replacement;
            text = text.get(length..).unwrap_or_default();
            if !all {
                break;
            }
        }
        result.extend(text);
        Ok(result)
    }
}
