//! A Dockerfile. The rewritten text names no image that the checks have not seen.

use crate::devcontainer::{self, files};

pub fn check(input: &[u8]) {
    let [dockerfile] = files(input);
    let config = br#"{"build": {"dockerfile": "Dockerfile", "args": {"A": "a.example/b"}}}"#;
    devcontainer::check(config, b"", |path| path.ends_with("Dockerfile").then_some(dockerfile));
}
