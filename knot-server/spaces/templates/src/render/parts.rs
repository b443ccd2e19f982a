//! Tells the text of a template's author from the values in it.
//!
//! minijinja returns one string for `'--branch ' ~ .param.branch`. A script needs to know that the
//! first part is code and the second is not. So this module takes an expression apart at its
//! operators, in minijinja's order of precedence, and lets minijinja evaluate the operands.

use minijinja::Value as Operand;

/// A part of a text whose expressions are evaluated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Part {
    /// Text that the template's author wrote, or passed through the filter `raw`.
    Code(String),
    /// The value of a parameter, variable or name.
    Value(Value),
}

/// A value that must not become code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Value {
    /// The value, without the quotes that its form adds.
    pub(super) text: String,
    pub(super) form: Form,
    /// Whether the expression reads a secret.
    pub(super) secret: bool,
    /// The expression, as errors show it.
    pub(super) shown: String,
}

/// The filter that a value has passed last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// Neither `quote` nor `json`.
    Bare,
    /// `quote`.
    Quote,
    /// `json`.
    Json,
    /// `quote` or `json`, which have put one pair of quotes around this value and other parts.
    InString,
    /// Code that knot has written for a nested shell. It must arrive exactly as it is.
    Exact,
}

impl Part {
    /// Returns the text for a field that no interpreter reads.
    pub(super) fn text(&self) -> String {
        match self {
            Self::Code(code) => code.clone(),
            Self::Value(Value { text, form: Form::Bare | Form::Exact, .. }) => text.clone(),
            Self::Value(Value { text, form: Form::Quote | Form::Json, .. }) => json(text),
            Self::Value(Value { text, form: Form::InString, .. }) => escape(text),
        }
    }
}

/// Returns the text of all parts, for a field that no interpreter reads.
pub(super) fn join(parts: &[Part]) -> String {
    parts.iter().map(Part::text).collect()
}

/// Returns a string in JSON's notation.
pub(super) fn json(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Returns a string in JSON's notation, without the quotes around it.
pub(super) fn escape(text: &str) -> String {
    let quoted = json(text);
    quoted.get(1..quoted.len() - 1).unwrap_or_default().to_owned()
}

/// Whether no interpreter gives this character a meaning in the middle of a word.
pub(super) fn is_plain(c: char) -> bool {
    c.is_alphanumeric() || "_-+=.,:/@%".contains(c)
}

/// Whether a text has only plain characters and spaces.
pub(super) fn is_plain_text(text: &str) -> bool {
    text.chars().all(|c| is_plain(c) || c == ' ')
}

/// Takes one expression apart.
pub(super) struct Splitter<'a> {
    /// Evaluates a part of the expression.
    pub(super) eval: &'a dyn Fn(&str) -> Option<Operand>,
    pub(super) secret: bool,
    pub(super) shown: &'a str,
}

impl Splitter<'_> {
    /// Returns the parts of an expression whose result is `result`. If the parts do not add up to
    /// it, all of the result is a value. So a mistake here never turns a value into code.
    pub(super) fn split(&self, source: &str, result: String) -> Vec<Part> {
        let parts = self.parts(&tokens(source)).filter(|parts| join(parts) == result);
        parts.unwrap_or_else(|| vec![self.value(result, Form::Bare)])
    }

    fn parts(&self, all: &[&str]) -> Option<Vec<Part>> {
        if let Some((then, rest)) = split_at(all, "if") {
            let (condition, otherwise) =
                split_at(rest, "else").unwrap_or((rest, ["''"].as_slice()));
            return self.parts(if self.holds(condition)? { then } else { otherwise });
        }
        if let Some((left, right)) = split_at(all, "or") {
            return self.parts(if self.holds(left)? { left } else { right });
        }
        if let Some((left, right)) = split_at(all, "and") {
            return self.parts(if self.holds(left)? { right } else { left });
        }
        if all
            .iter()
            .any(|token| ["not", "in", "is", "==", "!=", "<", "<=", ">", ">="].contains(token))
        {
            return self.operand(all);
        }
        if let Some((left, right)) = split_at(all, "~") {
            return Some(concatenate(self.parts(left)?, self.parts(right)?));
        }
        match all {
            [input @ .., "|", "default", other] => match self.holds(input)? {
                true => self.parts(input),
                false => self.parts(&[*other]),
            },
            [input @ .., "|", filter] | [input @ .., "|", filter, "()"] => {
                self.filter(filter, self.parts(input)?)
            }
            [group] if group.starts_with('(') => {
                self.parts(&tokens(group.strip_prefix('(')?.strip_suffix(')')?))
            }
            _ => self.operand(all),
        }
    }

    fn holds(&self, all: &[&str]) -> Option<bool> {
        (self.eval)(&all.join(" ")).map(|operand| operand.is_true())
    }

    fn operand(&self, all: &[&str]) -> Option<Vec<Part>> {
        let text = (self.eval)(&all.join(" "))?.to_string();
        let is_literal = all.iter().all(|token| token.starts_with(['"', '\'']));
        Some(vec![if is_literal { Part::Code(text) } else { self.value(text, Form::Bare) }])
    }

    fn filter(&self, name: &str, mut parts: Vec<Part>) -> Option<Vec<Part>> {
        match name {
            "raw" => return Some(vec![Part::Code(join(&parts))]),
            "quote" => return Some(self.quote(parts, Form::Quote)),
            "json" => return Some(self.quote(parts, Form::Json)),
            "upper" => texts(&mut parts).for_each(|text| *text = text.to_uppercase()),
            "lower" => texts(&mut parts).for_each(|text| *text = text.to_lowercase()),
            "trim" => {
                for text in texts(&mut parts) {
                    *text = text.trim_start().to_owned();
                    if !text.is_empty() {
                        break;
                    }
                }
                for text in texts(&mut parts).rev() {
                    *text = text.trim_end().to_owned();
                    if !text.is_empty() {
                        break;
                    }
                }
            }
            _ => return None,
        }
        Some(parts)
    }

    fn quote(&self, parts: Vec<Part>, form: Form) -> Vec<Part> {
        if parts.iter().all(|part| matches!(part, Part::Code(_))) {
            return vec![Part::Code(json(&join(&parts)))];
        }
        let expands = |part: &Part| matches!(part, Part::Code(code) if code.contains(['$', '`']));
        if !parts.iter().any(expands) {
            return vec![self.value(join(&parts), form)];
        }
        // As in `('$HOME/' ~ .param.dir) | quote`: the shell expands the author's part.
        let inner = parts.into_iter().map(|part| match part {
            Part::Code(code) => Part::Code(escape(&code)),
            value @ Part::Value(_) => self.value(value.text(), Form::InString),
        });
        let mark = || std::iter::once(Part::Code("\"".to_owned()));
        mark().chain(inner).chain(mark()).collect()
    }

    fn value(&self, text: String, form: Form) -> Part {
        Part::Value(Value { text, form, secret: self.secret, shown: self.shown.to_owned() })
    }
}

fn texts(parts: &mut [Part]) -> impl DoubleEndedIterator<Item = &mut String> {
    parts.iter_mut().map(|(Part::Code(text) | Part::Value(Value { text, .. }))| text)
}

/// Joins two lists of parts. Bare values that meet become one value.
fn concatenate(mut left: Vec<Part>, right: Vec<Part>) -> Vec<Part> {
    for part in right {
        match (left.last_mut(), part) {
            (Some(Part::Value(last)), Part::Value(next))
                if (last.form, next.form) == (Form::Bare, Form::Bare) =>
            {
                last.text.push_str(&next.text);
            }
            (_, part) => left.push(part),
        }
    }
    left
}

/// Splits tokens at the first `operator`.
fn split_at<'a, 't>(all: &'a [&'t str], operator: &str) -> Option<(&'a [&'t str], &'a [&'t str])> {
    let at = all.iter().position(|token| *token == operator)?;
    Some((all.get(..at)?, all.get(at + 1..)?))
}

/// Splits a valid expression into names, strings, operators and groups in parentheses.
fn tokens(source: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = source.trim_start();
    while let Some((token, after)) = token_len(rest).and_then(|len| rest.split_at_checked(len)) {
        tokens.push(token);
        rest = after.trim_start();
    }
    tokens
}

fn token_len(text: &str) -> Option<usize> {
    let in_name = |c: char| c.is_ascii_alphanumeric() || "_.".contains(c);
    let in_comparison = |c: char| "=!<>".contains(c);
    match text.chars().next()? {
        '"' | '\'' | '(' => {
            let (mut depth, mut quote) = (0_usize, None);
            let end = text.find(|c: char| {
                match (quote, c) {
                    (Some(open), c) if c == open => quote = None,
                    (None, '"' | '\'') => quote = Some(c),
                    (None, '(') => depth += 1,
                    (None, ')') => depth = depth.saturating_sub(1),
                    _ => {}
                }
                depth == 0 && quote.is_none()
            });
            end.map(|at| at + 1)
        }
        c if in_name(c) => text.find(|c| !in_name(c)).or(Some(text.len())),
        c if in_comparison(c) => text.find(|c| !in_comparison(c)),
        c => Some(c.len_utf8()),
    }
}
