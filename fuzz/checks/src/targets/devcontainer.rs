//! `devcontainer.json`, and one text for every file that it names.

use crate::devcontainer::{self, files};

pub fn check(input: &[u8]) {
    let [config, other] = files(input);
    devcontainer::check(config, b"", |_| Some(other));
}
