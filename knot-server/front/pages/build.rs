//! Lists the pages and images of the book, for the server to embed.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

const BOOK: &str = "../../../docs/src";

fn main() {
    if let Err(error) = list() {
        for line in error.lines() {
            println!("cargo::error={line}");
        }
    }
}

/// Writes an expression with the name and the content of each file to `OUT_DIR/manual.rs`.
fn list() -> Result<(), String> {
    println!("cargo::rerun-if-changed={BOOK}");
    let mut entries = Vec::new();
    collect("", &mut entries).map_err(|error| {
        format!("cannot read {BOOK}: {error}; build in a complete copy of the repository")
    })?;
    entries.sort();
    let out = env::var_os("OUT_DIR").ok_or("OUT_DIR is not set: run this through cargo")?;
    let list = PathBuf::from(out).join("manual.rs");
    fs::write(&list, format!("&[{}]", entries.join(",\n")))
        .map_err(|error| format!("cannot write {}: {error}", list.display()))
}

/// Adds the files below a directory of the book. Its name is empty or ends with a slash.
fn collect(directory: &str, entries: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(Path::new(BOOK).join(directory))? {
        let entry = entry?;
        let name = format!("{directory}{}", entry.file_name().to_string_lossy());
        let path = entry.path();
        if path.is_dir() {
            collect(&format!("{name}/"), entries)?;
        } else if path.is_file() && (name.ends_with(".md") || name.ends_with(".png")) {
            entries.push(format!("({name:?}, include_bytes!({:?}))", path.canonicalize()?));
        }
    }
    Ok(())
}
