//! What the README and the manual promise their readers.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

/// An alarm for a manual that grows with each change. It is no reason to squeeze a sentence.
const MAX_WORDS: usize = 100_000;
/// Terms that readers of the guides have no reason to know.
const WORDS_OF_THE_CODE: [&str; 7] = [
    "development container",
    "driver",
    "emptying",
    "gift",
    "incarnation",
    "reconciler",
    "tombstone",
];

fn path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file)
}

fn read(file: &str) -> String {
    fs::read_to_string(path(file)).expect(file)
}

/// A doctest of knot-core compiles the program in that crate's README.
#[test]
fn the_readme_shows_the_library_in_fifteen_lines_that_a_doctest_compiles() {
    let readme = read("README.md");
    let programs = Vec::from_iter(readme.split("```").filter(|block| block.starts_with("rust")));
    assert_eq!(programs.len(), 1);
    assert!(read("knot-core/README.md").contains(&format!("```{}```", programs[0])));
    assert!(programs[0].lines().skip(1).filter(|line| !line.is_empty()).count() <= 15);
}

/// Returns the number of words in each Markdown file below a directory, whose name is empty or ends with
/// a slash. Links, generated pages and the data of tests do not count.
fn written_pages(directory: &str) -> BTreeMap<String, usize> {
    let mut pages = BTreeMap::new();
    for entry in fs::read_dir(path(directory)).unwrap().map(Result::unwrap) {
        let (name, kind) = (entry.file_name().into_string().unwrap(), entry.file_type().unwrap());
        let file = format!("{directory}{name}");
        let is_hidden = name.starts_with('.') && name != ".ci";
        if kind.is_dir() && !is_hidden && !["target", "tests", "node_modules"].contains(&&*name) {
            pages.extend(written_pages(&format!("{file}/")));
        } else if kind.is_file() && name.ends_with(".md") {
            let text = read(&file);
            if !text.lines().next().unwrap_or_default().to_lowercase().contains("generated") {
                pages.insert(file, text.split_whitespace().count());
            }
        }
    }
    pages
}

#[test]
fn the_manual_stays_short() {
    let pages = written_pages("");
    let words: usize = pages.values().sum();
    assert!(pages.contains_key("docs/src/spaces.md"), "{pages:?}");
    assert!(words <= MAX_WORDS, "the manual has {words} words: leave out rare cases");
}

/// A new heading is a decision to teach one more task, which the list makes visible.
#[test]
fn the_guides_teach_the_listed_tasks_without_the_words_of_the_code() {
    for listed in read("docs/tasks.txt").split("\n\n") {
        let (guide, tasks) = listed.split_once('\n').unwrap();
        let prose = String::from_iter(read(&format!("docs/src/{guide}")).split("```").step_by(2));
        let headings = Vec::from_iter(prose.lines().filter(|line| line.starts_with("##")));
        assert_eq!(headings, Vec::from_iter(tasks.lines()), "{guide} differs from docs/tasks.txt");
        let prose = Vec::from_iter(prose.split_whitespace()).join(" ").to_lowercase();
        for word in WORDS_OF_THE_CODE {
            assert!(!prose.contains(word), "{guide} says \"{word}\": use a word of concepts.md");
        }
    }
}
