//! Reads YAML as Compose does: with anchors, merge keys, and the tags `!reset` and `!override`.

use std::collections::{BTreeMap, BTreeSet};

use knot_yaml::{Event, ScalarStyle, Tag};

use crate::{
    node::{MAX_DEPTH, MAX_KEYS, Node},
    report::Error,
};

/// Maximum size of the copies that anchors and aliases need, in bytes.
const MAX_COPIED: usize = 4 << 20;

/// A list or a map whose end has not come yet. The items of a map are its keys and values in turn.
struct Open {
    is_map: bool,
    anchor: usize,
    tag: Option<Replacement>,
    items: Vec<Node>,
}

#[derive(Clone, Copy)]
enum Replacement {
    Reset,
    Override,
}

#[derive(Default)]
struct Reader {
    open: Vec<Open>,
    anchors: BTreeMap<usize, Node>,
    copied: usize,
    documents: Vec<Node>,
}

/// Parses a file, and returns its documents.
pub(crate) fn parse(file: &str, text: &str) -> Result<Vec<Node>, Error> {
    if let Some(problem) = knot_yaml::problem(text) {
        let line = usize::try_from(problem.position.0).unwrap_or_default();
        return Err(Error::at(file, line, &problem.why));
    }
    let mut reader = Reader::default();
    for (event, span) in knot_yaml::events(text).map_while(Result::ok) {
        reader.handle(event).map_err(|why| Error::at(file, span.start.line(), &why))?;
    }
    Ok(reader.documents)
}

impl Reader {
    fn handle(&mut self, event: Event<'_>) -> Result<(), String> {
        let is_map = matches!(event, Event::MappingStart(..));
        let (node, anchor, tag) = match event {
            Event::Scalar(text, ..) if text.contains('\0') => {
                return Err("a string has a NUL character: remove it".to_owned());
            }
            Event::Scalar(text, style, anchor, tag) => {
                let is_string = tag.as_ref().is_some_and(|tag| tag.is_yaml_core_schema_tag("str"));
                let is_plain = style == ScalarStyle::Plain && !is_string;
                let node = match &*text {
                    "" | "~" | "null" | "Null" | "NULL" if is_plain => Node::Null,
                    "true" | "True" | "TRUE" if is_plain => Node::Bool(true),
                    "false" | "False" | "FALSE" if is_plain => Node::Bool(false),
                    _ => Node::Text(text.into_owned()),
                };
                (node, anchor, replacement(tag.as_deref()))
            }
            Event::SequenceStart(_, anchor, tag) | Event::MappingStart(_, anchor, tag) => {
                self.check_depth(1)?;
                let tag = replacement(tag.as_deref());
                self.open.push(Open { is_map, anchor, tag, items: Vec::new() });
                return Ok(());
            }
            Event::SequenceEnd | Event::MappingEnd => {
                let Some(open) = self.open.pop() else { return Ok(()) };
                let node = if open.is_map { map(open.items)? } else { Node::List(open.items) };
                (node, open.anchor, open.tag)
            }
            Event::Alias(anchor) => {
                let node = self.anchors.get(&anchor).cloned();
                let node = node.ok_or("an alias is inside its own anchor: move it")?;
                self.count(&node)?;
                self.check_depth(node.depth())?;
                (node, 0, None)
            }
            _ => return Ok(()),
        };
        let node = match tag {
            Some(Replacement::Reset) => Node::Override(Box::default()),
            Some(Replacement::Override) => Node::Override(Box::new(node)),
            None => node,
        };
        if anchor != 0 {
            self.count(&node)?;
            self.anchors.insert(anchor, node.clone());
        }
        match self.open.last_mut() {
            Some(open) => open.items.push(node),
            None if node.is_null() => {}
            None => self.documents.push(node),
        }
        Ok(())
    }

    fn count(&mut self, copy: &Node) -> Result<(), String> {
        self.copied += copy.weight();
        if self.copied > MAX_COPIED {
            return Err("the aliases (`*name`) stand for too many values: use fewer".to_owned());
        }
        Ok(())
    }

    fn check_depth(&self, added: usize) -> Result<(), String> {
        if self.open.len() + added > MAX_DEPTH {
            return Err(format!("too deeply nested: expected at most {MAX_DEPTH} levels"));
        }
        Ok(())
    }
}

fn replacement(tag: Option<&Tag>) -> Option<Replacement> {
    match tag?.suffix() {
        "reset" => Some(Replacement::Reset),
        "override" => Some(Replacement::Override),
        _ => None,
    }
}

/// Returns the map with these keys and values. Its own keys win over those that `<<` adds.
fn map(items: Vec<Node>) -> Result<Node, String> {
    let (mut entries, mut merged) = (Vec::new(), Vec::new());
    let mut items = items.into_iter();
    while let (Some(key), Some(value)) = (items.next(), items.next()) {
        match key.text() {
            Some("<<") => merged.extend(value.items().iter().flat_map(Node::entries).cloned()),
            Some(key) => entries.push((key.to_owned(), value)),
            None => return Err("a key is not a string: put it in quotes".to_owned()),
        }
    }
    let mut keys: BTreeSet<_> = entries.iter().map(|(key, _)| key.clone()).collect();
    entries.extend(merged.into_iter().filter(|(key, _)| keys.insert(key.clone())));
    if entries.len() > MAX_KEYS {
        return Err(format!("too many keys: expected at most {MAX_KEYS}"));
    }
    Ok(Node::map(entries))
}
