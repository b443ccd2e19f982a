//! Runs each fuzz target on its initial inputs.

use std::{collections::BTreeSet, fs, path::Path};

use knot_fuzz::{observers, seeds, targets::*};

type Check = fn(&[u8]);

const TARGETS: [(&str, Check); 21] = [
    ("agent_frame", agent_frame::check),
    ("causality_token", |input| causality_token::check(text(input))),
    ("cbor", cbor::check),
    ("change", change::check),
    ("compose", compose::check),
    ("devcontainer", devcontainer::check),
    ("dockerfile", dockerfile::check),
    ("features", features::check),
    ("gelf", log_messages::check_gelf),
    ("git_push", git_push::check),
    ("input", input::check),
    ("join_token", |input| join_token::check(text(input))),
    ("membership", membership::check),
    ("message", message::check),
    ("observer", observers::check),
    ("repository", |input| repository::check(text(input))),
    ("scim_filter", |input| scim_filter::check(text(input))),
    ("sftp", sftp::check),
    ("stored", stored::check),
    ("syslog", log_messages::check_syslog),
    ("template_file", |input| template_file::check(text(input))),
];

fn text(input: &[u8]) -> &str {
    str::from_utf8(input).expect("the seeds of this target are UTF-8")
}

#[test]
fn each_target_passes_its_seeds() {
    let corpus = tempfile::tempdir().unwrap();
    seeds::write(corpus.path()).unwrap();
    for (target, check) in TARGETS {
        let files: Vec<_> = fs::read_dir(corpus.path().join(target)).unwrap().flatten().collect();
        assert!(!files.is_empty(), "{target} has no seeds");
        for file in files {
            println!("{target}: {}", file.file_name().display());
            check(&fs::read(file.path()).unwrap());
        }
    }
}

#[test]
fn no_target_is_left_out() {
    let files =
        fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz_targets")).unwrap();
    let files: BTreeSet<_> =
        files.flatten().map(|file| file.file_name().into_string().unwrap()).collect();
    let listed = TARGETS.iter().map(|(target, _)| *target).chain(["seeds"]);
    assert_eq!(files, listed.map(|target| format!("{target}.rs")).collect());
}
