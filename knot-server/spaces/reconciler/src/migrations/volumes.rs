//! Release 0.4.0 emptied a volume while its space had it mounted. After an interruption, the volume's document leads to
//! a substitute, and only the record names the id that programs may have written to since. Those files become an archive.

use std::collections::BTreeMap;

use knot_core::{id::Id, model::Volume};
use serde::{Deserialize, de::IgnoredAny};

use crate::context::Context;

/// A part of that release's record of a volume.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Former {
    engine_id: Option<String>,
    mounted: BTreeMap<String, IgnoredAny>,
}

/// Returns the ids on the engine that this server's next record of a volume must have as archives.
pub(crate) fn new_archives(context: &Context, id: Id<Volume>) -> Vec<String> {
    let Former { engine_id, mounted } =
        context.replica.record::<Former>(id, context.me).unwrap_or_default();
    mounted.into_keys().filter(|name| Some(name) != engine_id.as_ref()).collect()
}
