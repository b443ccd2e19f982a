//! Deprecated fields of template files.

use std::borrow::Cow;

use knot_yaml::{Event, events};
use serde_json::{Value, json};

/// Old fields of a template, each with its replacement.
const TEMPLATE: [(&str, &str); 2] = [("idle_stop", "idle_timeout"), ("links", "agent_links")];
/// Old fields of a parameter, each with its replacement.
const PARAMETER: [(&str, &str); 2] = [("least", "min"), ("most", "max")];

/// A map or list that has begun.
enum Open<'a> {
    List,
    /// A map, with the key whose value is being read.
    Map(Option<Cow<'a, str>>),
}

/// Returns a file with the current names of its fields. Everything stays in its line, so errors and
/// comments still find their place.
pub(crate) fn rename(text: &str) -> String {
    let (mut renamed, mut copied, mut open) = (String::new(), 0, Vec::new());
    for (event, span) in events(text).map_while(Result::ok) {
        let node = match event {
            Event::MappingStart(..) => {
                open.push(Open::Map(None));
                continue;
            }
            Event::SequenceStart(..) => {
                open.push(Open::List);
                continue;
            }
            Event::MappingEnd | Event::SequenceEnd => {
                open.pop();
                Cow::default()
            }
            Event::Alias(_) => Cow::default(),
            Event::Scalar(value, ..) => value,
            _ => continue,
        };
        if let Some((old, new)) = old_keys(&open).iter().find(|(old, _)| *old == node)
            && let Some(key) = span.byte_range()
            && let Some(before) = text.get(copied..key.start)
            && let Some(written) = text.get(key.clone())
        {
            // The key keeps its quotes, which JSON needs.
            renamed.extend([before, &written.replace(old, new)]);
            copied = key.end;
        }
        if let Some(Open::Map(key)) = open.last_mut() {
            *key = key.is_none().then_some(node);
        }
    }
    renamed + text.get(copied..).unwrap_or_default()
}

/// Returns the deprecated names that the next node can be.
fn old_keys(open: &[Open<'_>]) -> &'static [(&'static str, &'static str)] {
    match open {
        [Open::Map(None)] => &TEMPLATE,
        [Open::Map(Some(field)), _, .., Open::Map(None)] if field == "parameters" => &PARAMETER,
        _ => &[],
    }
}

/// Adds the deprecated fields to the schema of template files, so that editors accept old files.
pub(crate) fn describe(schema: &mut Value) {
    for (path, names) in [("/properties", TEMPLATE), ("/$defs/Parameter/properties", PARAMETER)] {
        let Some(Value::Object(fields)) = schema.pointer_mut(path) else { continue };
        for (old, new) in names {
            let Some(Value::Object(mut field)) = fields.get(new).cloned() else { continue };
            field.insert("deprecated".to_owned(), json!(true));
            field.insert("description".to_owned(), json!(format!("Deprecated: use `{new}`.")));
            fields.insert(old.to_owned(), field.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::rename;

    #[test]
    fn only_the_keys_of_old_fields_change() {
        for (old, new) in [
            ("# größer\n'idle_stop': 1h # links\n", "# größer\n'idle_timeout': 1h # links\n"),
            ("zones: [a]\r\nlinks: 3\r\n", "zones: [a]\r\nagent_links: 3\r\n"),
            ("\u{feff}{\"links\": 3}", "\u{feff}{\"agent_links\": 3}"),
            ("{\"links\":3}", "{\"agent_links\":3}"),
            ("parameters: {most: {least: 1, most: 2}}", "parameters: {most: {min: 1, max: 2}}"),
            ("parameters: {n: {<<: {least: 1}}}", "parameters: {n: {<<: {min: 1}}}"),
        ] {
            assert_eq!(rename(old), new);
        }
        for same in [
            "name: links\nenvironment: {links: most}\n",
            "startup_script: |\n  links: 3\n",
            "volumes: {data: {least: 1}}\nparameters: {n: {choices: [least]}}",
            "name: [unclosed",
        ] {
            assert_eq!(rename(same), same);
        }
    }
}
