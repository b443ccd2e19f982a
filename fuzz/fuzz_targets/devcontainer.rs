//! `devcontainer.json`, and one text for every file that it names.
#![no_main]

use knot_fuzz::devcontainer::{check, files};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let [config, other] = files(input);
    check(config, b"", |_| Some(other));
});
