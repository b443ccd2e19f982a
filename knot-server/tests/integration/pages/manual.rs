//! What the README and the manual promise their readers.

use std::{fs, path::Path};

fn read(file: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file)).expect(file)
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

#[test]
fn the_first_part_of_the_manual_has_fewer_than_10_000_words() {
    let summary = read("docs/src/SUMMARY.md");
    let first = summary.split("\n# ").nth(1).unwrap();
    assert!(first.starts_with("Read this first"), "{first}");
    let pages = first.lines().filter_map(|line| line.split_once("](")?.1.strip_suffix(')'));
    let words: usize =
        pages.map(|page| read(&format!("docs/src/{page}")).split_whitespace().count()).sum();
    assert!((1..10_000).contains(&words), "{words} words: move details to a later part");
}
