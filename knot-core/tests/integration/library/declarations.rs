//! Declarations that cannot work, given to the real compiler.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
};

const VALID: &str = r#"
    entity! { struct Flag("feature-flag") { on as "enabled": Field<bool>, r#type: Field<f64> } }
    pub fn open() { let _ = Node::at("data").with::<Flag>(); }
"#;

/// Compiles a library that uses the prelude, and returns the errors.
fn compile(library: &Path, source: &str) -> Result<(), String> {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("embedder.rs");
    fs::write(&file, format!("#![deny(warnings)] use knot_core::prelude::*; {source}")).unwrap();
    let output = Command::new(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()))
        .args(["--edition=2024", "--crate-type=lib", "--emit=llvm-ir", "--error-format=short"])
        .arg(format!("--extern=knot_core={}", library.display()))
        .arg(format!("-Ldependency={}", library.parent().unwrap().display()))
        .arg(format!("--out-dir={}", directory.path().display()))
        .arg(file)
        .output()
        .unwrap();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8(output.stderr).unwrap()) }
}

/// Returns the newest build of knot-core next to this program with which a valid program compiles.
fn library() -> PathBuf {
    let files = fs::read_dir(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
    let mut builds: Vec<_> = files.map(|file| file.unwrap().path()).collect();
    builds.retain(|path| {
        let name = path.file_name().unwrap().to_string_lossy();
        name.starts_with("libknot_core-") && name.ends_with(".rlib")
    });
    builds.sort_by_key(|path| std::cmp::Reverse(path.metadata().unwrap().modified().unwrap()));
    let mut errors = String::new();
    let works = |build: &PathBuf| compile(build, VALID).map_err(|error| errors += &error).is_ok();
    let found = builds.into_iter().find(works);
    found.unwrap_or_else(|| panic!("a valid declaration does not compile: {errors}"))
}

/// Checks that the compiler rejects each line, with its message.
fn check_rejected(cases: &[(&str, &str)]) {
    static LIBRARY: OnceLock<PathBuf> = OnceLock::new();
    let lines: Vec<_> = cases.iter().map(|(line, _)| *line).collect();
    let errors = compile(LIBRARY.get_or_init(library), &lines.join("\n")).unwrap_err();
    for (line, message) in cases {
        assert!(errors.contains(message), "{line}: expected `{message}` in\n{errors}");
    }
}

#[test]
fn an_invalid_kind_does_not_compile() {
    check_rejected(&[
        (
            r#"entity! { pub struct A("feature_flag", 1) { on: Field<bool> } }"#,
            "invalid kind `feature_flag`: expected 1 to 16 lower-case letters, digits and dashes",
        ),
        (r#"entity! { pub struct B("") { on: Field<bool> } }"#, "invalid kind ``"),
        (r#"entity! { pub struct C("Flag") { on: Field<bool> } }"#, "invalid kind `Flag`"),
        (
            r#"entity! { pub struct D("seventeen-letters") { on: Field<bool> } }"#,
            "kind `seventeen-",
        ),
    ]);
}

#[test]
fn invalid_keys_and_rules_do_not_compile() {
    check_rejected(&[
        (r#"entity! { pub struct A("a") { x as "a/b": Field<u8> } }"#, "invalid key for field `x`"),
        (
            r##"entity! { pub struct B("b") { y as "#key": Field<u8> } }"##,
            "invalid key for field `y`",
        ),
        (
            r#"entity! { pub struct C("c") { one: Field<u8>, two as "one": Set<u8> } }"#,
            "field `one` has the same key as another field",
        ),
        (
            r#"entity! { pub struct D("d") { load: Field<f64> [LargestWins] } }"#,
            "`[LargestWins]` does not fit field `load`",
        ),
        (
            r#"entity! { pub struct F("f") { new as "old": Field<u8> } retired { old: Set<u8> } }"#,
            "field `new` has the same key as another field",
        ),
        (
            r#"entity! { pub struct G("g") { port: Field<Option<u8>> = Some(1) } }"#,
            "field `port` cannot have the default",
        ),
        (
            r#"field_enum! { pub enum E { #[default] A, B as "A" } }"#,
            "variant `A` has the same name",
        ),
    ]);
}

#[test]
fn types_that_cannot_be_stored_do_not_compile() {
    check_rejected(&[
        (r#"entity! { pub struct A("a") { on: bool } }"#, "`bool` is not a field type"),
        (
            r#"entity! { pub struct C("c") { n: Counter = 1 } }"#,
            "a `Counter` cannot have a default",
        ),
        (r#"entity! { pub struct B { on: Field<bool> } }"#, "expected one declaration, as in"),
    ]);
    check_rejected(&[
        (r#"entity! { pub struct A("a") { x: Field<Vec<i8>> } }"#, "cannot be stored in a field"),
        (r#"entity! { pub struct B("b") { x: Set<Vec<i8>> } }"#, "cannot be an element of a set"),
    ]);
}

#[test]
fn a_struct_in_a_map_needs_nested_and_cannot_contain_itself() {
    let bare = r#"nested! { pub struct S { x: Field<u8> } } entity! { pub struct A("a") { all: Map<u8, S> } }"#;
    check_rejected(&[(bare, "write `Nested<S>`")]);
    let tree = "nested! { pub struct Tree { below: List<Nested<Tree>> } }";
    check_rejected(&[(tree, "CANNOT_CONTAIN_ITSELF")]);
}

#[test]
fn only_a_list_has_a_key() {
    check_rejected(&[
        (
            r#"entity! { pub struct A("a") { x: Map<u8, u8> [Key(name)] } }"#,
            "`Key` does not fit field `x`",
        ),
        (r#"entity! { pub struct B("b") { y: List<u8> [Key] } }"#, "`Key` does not fit field `y`"),
    ]);
}

#[test]
fn a_node_with_a_reserved_kind_does_not_compile() {
    let source = r#"
        entity! { struct Host("server") { on: Field<bool> } }
        pub fn open() { let _ = Node::at("data").with::<Host>(); }
    "#;
    check_rejected(&[(source, "the kind `server` and those that begin with `knot-` are reserved")]);
}
