//! Today's knot-core opens the member and the observer that `.ci/release-data` let each release write.

use knot_core::prelude::*;
use knot_test_support::{namespaces::Switch, wait::eventually};

use super::{has_repositories, releases, unpack};

// As in `tests/releases/flags.rs`.
entity! { struct Flag("flag") { on: Field<bool>, uses: Counter, rules: List<String> } }

/// Returns a line for each flag.
fn lines(flags: &Documents<Flag>) -> Vec<String> {
    let line = |flag: &Doc<Flag>| {
        format!("{} {} {:?} {:?}", flag.natural_key().unwrap(), flag.on, flag.uses, flag.rules)
    };
    let mut lines: Vec<_> = flags.list().iter().map(line).collect();
    lines.sort();
    lines
}

#[test]
fn an_observer_of_each_release_has_its_copy_and_catches_up() {
    // The observer knows its member by a fixed port.
    let Some(_network) = Switch::enter() else { return };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    for commit in releases().into_iter().filter(|commit| has_repositories(commit)) {
        let directory = tempfile::tempdir().unwrap();
        unpack(&commit, "flags", directory.path());
        let path = |name| directory.path().join("flags").join(name);
        let dark = r#"dark true 2 ["staff"]"#;

        let observer = Observer::at(path("observer")).with::<Flag>().open();
        let observer = runtime.block_on(observer).unwrap();
        assert_eq!(lines(&observer.all()), [dark, "gone true 0 []"]);

        let member = Node::at(path("member")).with::<Flag>().listen("127.0.0.1:7400").open();
        let member = runtime.block_on(member).unwrap();
        let expected = [dark, "late true 0 []"];
        assert_eq!(lines(&member.all()), expected);
        eventually("the missed edits", || (lines(&observer.all()) == expected).then_some(()));
        runtime.block_on(observer.stop());
        runtime.block_on(member.stop());
    }
}
