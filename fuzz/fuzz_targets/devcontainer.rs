//! Runs [`knot_fuzz::targets::devcontainer::check`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| knot_fuzz::targets::devcontainer::check(input));
