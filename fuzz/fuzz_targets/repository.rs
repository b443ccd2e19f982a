//! Runs [`knot_fuzz::targets::repository::check`].
#![no_main]

libfuzzer_sys::fuzz_target!(|text: &str| knot_fuzz::targets::repository::check(text));
