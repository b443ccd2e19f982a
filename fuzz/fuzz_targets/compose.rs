//! Two Compose files, and their `.env`.
#![no_main]

use knot_fuzz::devcontainer::{check, files};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let [first, second, variables] = files(input);
    let config = br#"{"dockerComposeFile": ["a.yml", "b.yml"], "service": "app"}"#;
    check(config, b"", |path| match path.rsplit(['/', '.']).next() {
        Some("yml") => Some(if path.ends_with("a.yml") { first } else { second }),
        Some("env") => Some(variables),
        Some("Dockerfile") => Some(b"ARG A=1\nFROM debian:$A"),
        _ => None,
    });
});
