//! The metadata of an image and of two Features, and a lock file.
#![no_main]

use knot_fuzz::devcontainer::{check, files};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let [label, first, second, lock] = files(input);
    let config = br#"{"features": {"./a": {"x": true}, "r.example/f/b:1": "2"}}"#;
    check(config, label, |name| match name {
        "./a" => Some(first),
        _ if name.ends_with("lock.json") => Some(lock),
        _ => name.starts_with("r.example").then_some(second),
    });
});
