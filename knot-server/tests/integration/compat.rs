//! The clients and files of each release still work. `tests/releases` has each release's
//! interfaces. The command lines are compared in `src/bin/knot-server/compat/tests.rs`.

mod description;
mod manual;
mod old_clients;
mod schemas;
mod settings;
mod templates;
mod transcripts;
mod version;

use std::{
    fs,
    path::{Path, PathBuf},
};

use serde_json::Value;

/// Returns the path of a file in the directory of each release.
fn of_each_release(file: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases"));
    let releases = entries.unwrap().map(|entry| entry.unwrap().path()).filter(|path| path.is_dir());
    let files: Vec<_> = releases.map(|release| release.join(file)).collect();
    assert!(!files.is_empty());
    files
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
