//! The modules directly below the `src/` of each crate form layers: they import each other in one direction only. So a newcomer
//! can read a crate from the bottom up, and a part can be moved into a crate of its own.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use syn::{
    Attribute, ItemMod, ItemUse, UseTree,
    visit::{self, Visit},
};

/// Which first-level module imports which others, each with one file that does.
type Graph = BTreeMap<String, BTreeMap<String, PathBuf>>;

/// The crates that the code map in `architecture.md` lists completely, with their directories.
const MAPPED: [(&str, &str); 7] = [
    ("knot-protocol", "knot-core/protocol"),
    ("knot-core", "knot-core"),
    ("knot-stores", "knot-core/stores"),
    ("knot-agent", "knot-agent"),
    ("knot-backups", "knot-server/backups"),
    ("knot-spaces", "knot-server/spaces"),
    ("knot-server", "knot-server"),
];
/// The crates with a module for each resource or command, which the code map does not list.
const UNMAPPED: [(&str, &str); 2] =
    [("knot-api", "knot-server/api"), ("knot-cli", "knot-server/cli")];

#[test]
fn the_code_map_lists_exactly_the_modules_that_exist() {
    let page = fs::read_to_string(workspace().join("docs/src/architecture.md")).unwrap();
    for (name, directory) in MAPPED {
        let heading = format!("### {name}");
        let section = page.lines().skip_while(|line| *line != heading).skip(1);
        let rows = section.take_while(|line| !line.starts_with('#'));
        let first_cells = rows.filter_map(|row| row.split('|').nth(1));
        let listed: BTreeSet<_> = first_cells
            .flat_map(|cell| cell.split('`').skip(1).step_by(2).map(str::to_owned))
            .filter(|module| !module.starts_with("bin/"))
            .collect();
        let source = workspace().join(directory).join("src");
        let existing = modules(&source).map(|(module, _)| module).collect();
        let differing: Vec<_> = listed.symmetric_difference(&existing).collect();
        assert!(differing.is_empty(), "update {name} in docs/src/architecture.md: {differing:?}");
    }
}

#[test]
fn modules_form_layers() {
    for (name, directory) in MAPPED.into_iter().chain(UNMAPPED) {
        let source = workspace().join(directory).join("src");
        let mut graph = Graph::new();
        for (module, path) in modules(&source) {
            // Old paths lead upwards, and only other crates use them.
            if module != "compat" {
                read(&source, &path, graph.entry(module).or_default());
            }
        }
        assert!(graph.len() > 1, "no modules below {}", source.display());
        if let Some(circle) = circle(&graph) {
            panic!("modules of {name} import each other in a circle:\n{circle}");
        }
    }
}

fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Returns the files and directories of the first-level modules, each with the module's name.
fn modules(source: &Path) -> impl Iterator<Item = (String, PathBuf)> {
    let paths = fs::read_dir(source).unwrap().map(|entry| entry.unwrap().path());
    paths
        .map(|path| (path.file_stem().unwrap().to_str().unwrap().to_owned(), path))
        // The root knows all modules, and programs are above them.
        .filter(|(module, _)| !["lib", "main", "bin"].contains(&module.as_str()))
}

/// Adds what a file, or the files of a directory, import from other first-level modules.
fn read(source: &Path, path: &Path, imports: &mut BTreeMap<String, PathBuf>) {
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            read(source, &entry.unwrap().path(), imports);
        }
        return;
    }
    let module = path.strip_prefix(source).unwrap().with_extension("");
    let module: Vec<_> = module.iter().map(|part| part.to_str().unwrap().to_owned()).collect();
    if path.extension().is_none_or(|extension| extension != "rs")
        || module.contains(&"tests".into())
    {
        return;
    }
    let file = syn::parse_file(&fs::read_to_string(path).unwrap()).unwrap();
    let mut reader = Reader { module, found: BTreeSet::new() };
    reader.visit_file(&file);
    let own = reader.module.first().unwrap().clone();
    for import in reader.found.into_iter().filter(|import| *import != own) {
        imports.entry(import).or_insert_with(|| path.strip_prefix(source).unwrap().to_owned());
    }
}

/// Collects the first-level modules that a file names.
struct Reader {
    /// The path of the module that is read.
    module: Vec<String>,
    found: BTreeSet<String>,
}

impl Reader {
    fn add(&mut self, path: &[String]) {
        let (first, rest) = path.split_first().unwrap();
        let mut absolute = match first.as_str() {
            "crate" => Vec::new(),
            "super" | "self" => self.module.clone(),
            _ => return,
        };
        let rest = if first == "super" { path } else { rest };
        for part in rest {
            if part == "super" {
                absolute.pop();
            } else {
                absolute.push(part.clone());
            }
        }
        self.found.extend(absolute.into_iter().next());
    }

    fn add_tree(&mut self, tree: &UseTree, above: &[String]) {
        let with = |name: String| [above, &[name]].concat();
        match tree {
            UseTree::Path(path) => self.add_tree(&path.tree, &with(path.ident.to_string())),
            UseTree::Name(name) => self.add(&with(name.ident.to_string())),
            UseTree::Rename(rename) => self.add(&with(rename.ident.to_string())),
            UseTree::Glob(_) => self.add(above),
            UseTree::Group(group) => group.items.iter().for_each(|tree| self.add_tree(tree, above)),
        }
    }
}

impl<'ast> Visit<'ast> for Reader {
    fn visit_item_use(&mut self, item: &'ast ItemUse) {
        self.add_tree(&item.tree, &[]);
    }

    fn visit_item_mod(&mut self, item: &'ast ItemMod) {
        if item.content.is_some() && !item.attrs.iter().any(is_test) {
            self.module.push(item.ident.to_string());
            visit::visit_item_mod(self, item);
            self.module.pop();
        }
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        let parts: Vec<_> = path.segments.iter().map(|part| part.ident.to_string()).collect();
        if parts.len() > 1 {
            self.add(&parts);
        }
        visit::visit_path(self, path);
    }
}

fn is_test(attribute: &Attribute) -> bool {
    attribute.path().is_ident("cfg")
        && attribute.parse_args::<syn::Ident>().is_ok_and(|condition| condition == "test")
}

/// Removes modules that import nothing any more, until none is left or only circles are. Returns the imports of these.
fn circle(graph: &Graph) -> Option<String> {
    let mut left = graph.clone();
    loop {
        let names: BTreeSet<_> = left.keys().cloned().collect();
        left.values_mut().for_each(|imports| imports.retain(|import, _| names.contains(import)));
        let before = left.len();
        left.retain(|_, imports| !imports.is_empty());
        if left.is_empty() {
            return None;
        }
        if left.len() == before {
            let lines = left.iter().flat_map(|(module, imports)| {
                imports.iter().map(move |(import, file)| {
                    format!("  {module} imports {import} in {}\n", file.display())
                })
            });
            return Some(lines.collect());
        }
    }
}
