//! What the manual of the last release shows still works. `tests/baseline` has its interfaces. The command lines are
//! compared in `src/bin/knot-server/tests/baseline.rs`.

mod description;
mod schemas;
mod settings;
mod templates;
mod transcripts;

use std::{
    fs,
    path::{Path, PathBuf},
};

use serde_json::Value;

/// Returns the path of a file of the baseline.
fn baseline(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/baseline").join(file)
}

fn read_json(path: &Path) -> Value {
    serde_json::from_str(&fs::read_to_string(path).unwrap()).unwrap()
}

/// Returns the entries of a JSON object; none for other values.
fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

/// Returns the items of a JSON array; none for other values.
fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}
