//! The metadata of an image and of two Features, and a lock file.

use crate::devcontainer::{self, files};

pub fn check(input: &[u8]) {
    let [label, first, second, lock] = files(input);
    let config = br#"{"features": {"./a": {"x": true}, "r.example/f/b:1": "2"}}"#;
    devcontainer::check(config, label, |name| match name {
        "./a" => Some(first),
        _ if name.ends_with("lock.json") => Some(lock),
        _ => name.starts_with("r.example").then_some(second),
    });
}
