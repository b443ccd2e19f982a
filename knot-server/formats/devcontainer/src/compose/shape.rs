//! Checks that a value of a Compose file has the shape that its setting needs.

use std::collections::BTreeSet;

use knot_input::lookalike;

use super::values::{self, Checked};
use crate::{node::Node, report::quote, shell::COPIES_PER_BYTE, unset::Unset, variables::Scope};

/// Maximum number of mistakes that one check lists.
const MAX_MISTAKES: usize = 10;

pub(super) enum Shape {
    Any,
    Null,
    Text,
    Number,
    Boolean,
    /// A boolean, or a string that means one.
    Flag,
    /// A string with a grammar.
    Parsed(fn(&str) -> Checked),
    /// A string or a number with a grammar.
    Value(fn(&str) -> Checked),
    /// One of these words.
    Word(&'static str),
    List(&'static Shape),
    /// A list without repetitions.
    Set(&'static Shape),
    /// A map with any keys.
    Map(&'static Shape),
    /// A map whose keys are [names](values::name).
    Named(&'static Shape),
    /// A map with known keys, and any that begin with `x-`. Each entry has the keys of one shape. A key
    /// that ends in `!` is required.
    Fields(&'static [(&'static str, Shape)]),
    /// The first of these that is for the value's type.
    Either(&'static [Shape]),
}

/// The values that a definition is merged into. If one of them has a key, the definition may lack it.
pub(super) type Earlier<'a> = [&'a Node; 2];

pub(super) struct Checker<'a> {
    pub(super) scope: Scope<'a>,
    /// The settings that Compose accepts with a warning, each with the remedy.
    pub(super) warnings: Vec<(String, &'static str)>,
    /// The causes for which Compose refuses the value. Each begins with its path.
    pub(super) mistakes: Vec<String>,
}

impl<'a> Checker<'a> {
    pub(super) fn new(scope: Scope<'a>) -> Self {
        Self { scope, warnings: Vec::new(), mistakes: Vec::new() }
    }

    fn note(&mut self, path: &str, why: &str, text: Option<&str>) {
        if self.mistakes.len() < MAX_MISTAKES {
            self.mistakes
                .push(lookalike::explain(&format!("{path}: {why}"), text.unwrap_or_default()));
        }
    }

    /// Checks the value at `path`, such as `services.db`. It fails only if the budget is spent.
    pub(super) fn check(
        &mut self,
        path: &str,
        value: &Node,
        shape: &Shape,
        earlier: Earlier<'_>,
    ) -> Result<(), String> {
        let is_reset = matches!(value, Node::Override(_));
        if value.is_null() && (is_reset || earlier.iter().any(|node| !node.is_null())) {
            return Ok(());
        }
        let Some(shape) = shape.of_type(value.plain()) else {
            self.note(path, &shape.mismatch(value.plain()), value.text());
            return Ok(());
        };
        match shape {
            Shape::List(of) | Shape::Set(of) => {
                let mut seen = BTreeSet::new();
                for item in value.items() {
                    self.check(path, item, of, [&Node::Null; 2])?;
                    if let (Shape::Set(_), Some(text)) = (shape, item.text())
                        && !seen.insert(text)
                    {
                        self.note(
                            path,
                            &format!("it has `{}` twice; remove one", quote(text)),
                            None,
                        );
                    }
                }
                Ok(())
            }
            Shape::Map(_) | Shape::Named(_) | Shape::Fields(_) => {
                self.check_map(path, value, shape, earlier)
            }
            _ => {
                self.check_text(path, value.text().unwrap_or_default(), shape);
                Ok(())
            }
        }
    }

    fn check_map(
        &mut self,
        path: &str,
        map: &Node,
        shape: &Shape,
        earlier: Earlier<'_>,
    ) -> Result<(), String> {
        let searched: usize = earlier.iter().map(|node| node.entries().len()).sum();
        self.scope.budget.spend(map.entries().len() * searched / COPIES_PER_BYTE)?;
        for (key, value) in map.entries() {
            let path = &format!("{path}{}{}", if path.is_empty() { "" } else { "." }, quote(key));
            let of = match shape {
                Shape::Map(of) => Ok(*of),
                Shape::Named(of) => values::name(key).map(|()| *of),
                _ if key.starts_with("x-") => continue,
                _ => {
                    let field = shape.fields().find(|(name, _)| name.trim_end_matches('!') == key);
                    let why = "Compose has no such setting; check its spelling and its indentation";
                    field.map(|(_, of)| of).ok_or(why)
                }
            };
            match of {
                Ok(of) => self.check(path, value, of, earlier.map(|node| node.get(key)))?,
                Err(why) => self.note(path, why, Some(key)),
            }
        }
        let is_missing = |key: &&str| earlier.iter().chain([&map]).all(|it| it.get(key).is_null());
        if let Some(key) =
            shape.fields().filter_map(|(name, _)| name.strip_suffix('!')).find(is_missing)
        {
            self.note(path, &format!("`{key}` is missing; add it"), None);
        }
        Ok(())
    }

    fn check_text(&mut self, path: &str, written: &str, shape: &Shape) {
        if !matches!(shape, Shape::Flag | Shape::Parsed(_) | Shape::Value(_) | Shape::Word(_)) {
            return;
        }
        // A variable that is not set is the fault of the checkout's `.env`, and not of this file.
        let unset = Unset::default();
        let text = self.scope.noting(&unset).interpolate(written);
        let Some(text) = text.ok().filter(|_| unset.take().is_empty()) else { return };
        let why = match shape {
            Shape::Flag => match text.to_ascii_lowercase().as_str() {
                "true" | "false" => None,
                "yes" | "y" | "on" | "no" | "n" | "off" => {
                    let why = "Compose warns of this spelling; write true or false";
                    self.warnings.push((format!("{path}: {text}"), why));
                    None
                }
                _ => Some("expected true or false".to_owned()),
            },
            Shape::Parsed(check) | Shape::Value(check) => check(&text).err().map(str::to_owned),
            Shape::Word(words) if !words.split(' ').any(|word| word == text) => {
                Some(format!("expected one of {}", words.replace(' ', ", ")))
            }
            _ => None,
        };
        if let Some(why) = why {
            self.note(path, &format!("invalid value `{}`: {why}", quote(written)), Some(written));
        }
    }
}

impl Shape {
    /// Puts each single value into a list, if its setting needs one.
    pub(super) fn make_lists(&self, value: &mut Node) {
        let is_text = value.text().is_some() && self.of_type(&Node::Text(String::new())).is_some();
        let takes_list = self.of_type(&Node::List(Vec::new())).is_some();
        match (self.of_type(value), value) {
            (_, Node::Override(inner)) => self.make_lists(inner),
            (None, single) if takes_list && !is_text && !single.is_null() => {
                *single = Node::List(vec![std::mem::take(single)]);
            }
            (Some(Self::Map(of) | Self::Named(of)), Node::Map(entries)) => {
                entries.iter_mut().for_each(|(_, entry)| of.make_lists(entry));
            }
            (Some(shape), Node::Map(entries)) => {
                for (key, entry) in entries {
                    if let Some((_, of)) = shape.fields().find(|(name, _)| *name == key.as_str()) {
                        of.make_lists(entry);
                    }
                }
            }
            _ => {}
        }
    }

    /// Returns the shape or its alternative that is for the type of a value.
    fn of_type(&self, value: &Node) -> Option<&Self> {
        match (self, value) {
            (Self::Either(all), _) => all.iter().find_map(|shape| shape.of_type(value)),
            (Self::Any, _)
            | (Self::Null, Node::Null)
            | (Self::Boolean | Self::Flag, Node::Bool(_))
            | (Self::Number | Self::Value(_), Node::Number(_))
            | (
                Self::Text | Self::Flag | Self::Parsed(_) | Self::Value(_) | Self::Word(_),
                Node::Text(_),
            )
            | (Self::List(_) | Self::Set(_), Node::List(_))
            | (Self::Map(_) | Self::Named(_) | Self::Fields(_), Node::Map(_)) => Some(self),
            _ => None,
        }
    }

    /// Returns the keys of [`Shape::Fields`], each with its shape.
    fn fields(&self) -> impl Iterator<Item = (&'static str, &'static Self)> {
        let fields = if let Self::Fields(fields) = self { *fields } else { &[] };
        fields.iter().flat_map(|(keys, shape)| keys.split(' ').map(move |key| (key, shape)))
    }

    /// Returns the cause and the remedy for a value of another type.
    fn mismatch(&self, value: &Node) -> String {
        let takes_text = self.of_type(&Node::Text(String::new())).is_some();
        let remedy = match value {
            Node::Null => "; add a value, or remove the line",
            Node::Number(_) | Node::Bool(_) if takes_text => "; put the value in quotes",
            Node::Map(_) if takes_text => "; put a value that has `: ` in quotes",
            _ => "",
        };
        format!("expected {}{remedy}", self.types().join(", or "))
    }

    fn types(&self) -> Vec<&'static str> {
        vec![match self {
            Self::Either(all) => return all.iter().flat_map(Self::types).collect(),
            Self::Any | Self::Null => return Vec::new(),
            Self::Text | Self::Parsed(_) | Self::Word(_) => "a string",
            Self::Number => "a number",
            Self::Value(_) => "a string or a number",
            Self::Boolean | Self::Flag => "true or false",
            Self::List(_) | Self::Set(_) => "a list, such as [a, b]",
            Self::Map(_) | Self::Named(_) | Self::Fields(_) => "lines of `name: value`",
        }]
    }
}
