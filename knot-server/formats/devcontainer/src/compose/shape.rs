//! Checks that a value of a Compose file has the shape that its setting needs.

use std::collections::BTreeSet;

use knot_input::lookalike;

use super::values::{self, Checked};
use crate::{node::Node, report::quote, shell::COPIES_PER_BYTE, unset::Unset, variables::Scope};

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
}

impl Checker<'_> {
    /// Checks the value at `path`, such as `services.db`. An error begins with the path of its cause.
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
            return Err(explain(path, &shape.mismatch(value.plain()), value.text()));
        };
        match shape {
            Shape::List(of) | Shape::Set(of) => {
                let mut seen = BTreeSet::new();
                for item in value.items() {
                    self.check(path, item, of, [&Node::Null; 2])?;
                    if let (Shape::Set(_), Some(text)) = (shape, item.text())
                        && !seen.insert(text)
                    {
                        return Err(format!("{path}: it has `{}` twice; remove one", quote(text)));
                    }
                }
                Ok(())
            }
            Shape::Map(_) | Shape::Named(_) | Shape::Fields(_) => {
                self.check_map(path, value, shape, earlier)
            }
            _ => self.check_text(path, value.text().unwrap_or_default(), shape),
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
            let of = of.map_err(|why| explain(path, why, Some(key)))?;
            self.check(path, value, of, earlier.map(|node| node.get(key)))?;
        }
        let is_missing = |key: &&str| earlier.iter().chain([&map]).all(|it| it.get(key).is_null());
        match shape.fields().filter_map(|(name, _)| name.strip_suffix('!')).find(is_missing) {
            Some(key) => Err(format!("{path}: `{key}` is missing; add it")),
            None => Ok(()),
        }
    }

    fn check_text(&mut self, path: &str, written: &str, shape: &Shape) -> Result<(), String> {
        if !matches!(shape, Shape::Flag | Shape::Parsed(_) | Shape::Value(_) | Shape::Word(_)) {
            return Ok(());
        }
        // A variable that is not set is the fault of the checkout's `.env`, and not of this file.
        let unset = Unset::default();
        let text = self.scope.noting(&unset).interpolate(written);
        let Some(text) = text.ok().filter(|_| unset.take().is_empty()) else { return Ok(()) };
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
        why.map_or(Ok(()), |why| {
            let why = format!("invalid value `{}`: {why}", quote(written));
            Err(explain(path, &why, Some(written)))
        })
    }
}

fn explain(path: &str, why: &str, text: Option<&str>) -> String {
    lookalike::explain(&format!("{path}: {why}"), text.unwrap_or_default())
}

impl Shape {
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
