//! Two Compose files, and their `.env`.

use crate::devcontainer::{self, files};

pub fn check(input: &[u8]) {
    let [first, second, variables] = files(input);
    let config = br#"{"dockerComposeFile": ["a.yml", "b.yml"], "service": "app"}"#;
    devcontainer::check(config, b"", |path| match path.rsplit(['/', '.']).next() {
        Some("yml") => Some(if path.ends_with("a.yml") { first } else { second }),
        Some("env") => Some(variables),
        Some("Dockerfile") => Some(b"ARG A=1\nFROM debian:$A"),
        _ => None,
    });
}
