//! A Dockerfile. The rewritten text names no image that the checks have not seen.
#![no_main]

use knot_fuzz::devcontainer::{check, files};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let [dockerfile] = files(input);
    let config = br#"{"build": {"dockerfile": "Dockerfile", "args": {"A": "a.example/b"}}}"#;
    check(config, b"", |path| path.ends_with("Dockerfile").then_some(dockerfile));
});
