//! Merges `customizations`, the settings of editors.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::{layer::Layer, report::Omissions};

/// Maximum number of extensions.
const MAX_EXTENSIONS: usize = 200;

/// Returns the merged object as JSON, and the extensions of VS Code.
pub(super) fn customizations(
    layers: &[&Layer],
    omissions: &mut Omissions,
) -> (String, Vec<String>) {
    let mut merged = Value::Object(Map::new());
    // The position and the spelling of each extension, by its id in lower case.
    let (mut extensions, mut position) = (BTreeMap::new(), 0..);
    for layer in layers.iter().filter(|layer| layer.customizations.is_object()) {
        merge(&mut merged, &layer.customizations, 3);
        let listed = layer.customizations.pointer("/vscode/extensions");
        let listed = listed
            .map_or(&[][..], |all| all.as_array().map_or(std::slice::from_ref(all), Vec::as_slice));
        for entry in listed {
            let id = entry.as_str().unwrap_or_default().trim();
            let key =
                id.trim_start_matches('-').split('@').next().unwrap_or(id).to_ascii_lowercase();
            let is_allowed = |c: u8| c.is_ascii_alphanumeric() || b"._-@/+".contains(&c);
            let mut omit =
                |why: &str| omissions.add(&layer.source, &format!("extension {entry}"), why);
            if id.starts_with('-') {
                extensions.remove(&key);
            } else if id.is_empty() || id.len() > 255 || !id.bytes().all(is_allowed) {
                omit("invalid id: expected PUBLISHER.NAME[@VERSION]");
            } else if extensions.len() == MAX_EXTENSIONS {
                omit(&format!("a space has at most {MAX_EXTENSIONS} extensions"));
            } else {
                extensions.entry(key).or_insert((position.next(), id)).1 = id;
            }
        }
    }
    let mut extensions: Vec<_> = extensions.into_values().collect();
    extensions.sort_unstable();
    let extensions: Vec<_> = extensions.into_iter().map(|(_, id)| id.to_owned()).collect();
    if let Some(listed) = merged.pointer_mut("/vscode/extensions") {
        *listed = extensions.clone().into();
    }
    (merged.to_string(), extensions)
}

/// Merges objects down to `depth` levels: tools, their properties, and single settings.
fn merge(earlier: &mut Value, later: &Value, depth: usize) {
    match (earlier, later) {
        (Value::Object(earlier), Value::Object(later)) if depth > 0 => {
            for (key, value) in later {
                merge(earlier.entry(key).or_insert(Value::Null), value, depth - 1);
            }
        }
        (earlier, later) => later.clone_into(earlier),
    }
}
