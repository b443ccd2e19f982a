//! The map of crates and modules, from their manifests and the first sentence of each module.

use std::fs;

use super::{escaped, table};
use crate::tests::{in_repository, read};

pub(super) fn page() -> String {
    let manifest =
        |directory: &str| read(&format!("{directory}/Cargo.toml")).parse::<toml::Table>().unwrap();
    let workspace = manifest(".");
    let dependencies = workspace["workspace"]["dependencies"].as_table().unwrap().values();
    let mut directories = Vec::from_iter(dependencies.filter_map(|one| one.get("path")?.as_str()));
    // No other crate uses these.
    directories.extend(["knot-agent", "knot-server"]);
    directories.sort_unstable();
    let mut page =
        "The modules directly below `src` of each crate. The [architecture](architecture.md) explains the layers.\n\n"
            .to_owned();
    for directory in directories {
        let manifest = manifest(directory);
        let [name, about] =
            ["name", "description"].map(|key| manifest["package"][key].as_str().unwrap());
        let table = table(["Module", "Purpose"], modules(directory));
        page += &format!("## {name}\n\n`{directory}`: {}.\n\n{table}", escaped(about));
    }
    page
}

fn modules(directory: &str) -> Vec<[String; 2]> {
    let entries = fs::read_dir(in_repository(&format!("{directory}/src"))).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names =
        Vec::from_iter(names.filter_map(|name| Some(name.strip_suffix(".rs")?.to_owned())));
    names.retain(|name| !["lib", "main", "tests"].contains(&name.as_str()));
    names.sort();
    let row = |name| [format!("`{name}`"), purpose(&format!("{directory}/src/{name}.rs"))];
    names.into_iter().map(row).collect()
}

/// Returns the first sentence of a file's comment, without the targets of its links.
fn purpose(file: &str) -> String {
    let source = read(file);
    let lines = source.lines().map_while(|line| line.strip_prefix("//! "));
    let paragraph = lines.collect::<Vec<_>>().join(" ");
    let sentence = paragraph.split(". ").next().unwrap().trim_end_matches('.');
    assert!(!sentence.is_empty(), "{file} must begin with its purpose");
    let mut parts = sentence.split("](");
    let first = parts.next().unwrap().to_owned();
    let text = parts.fold(first, |text, part| text + "]" + part.split_once(')').unwrap().1);
    let parts = text.split('`').enumerate().map(|(position, part)| match position % 2 {
        0 => part.replace(['[', ']'], ""),
        _ => part.to_owned(),
    });
    Vec::from_iter(parts).join("`") + "."
}
