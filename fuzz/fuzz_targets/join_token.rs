//! Runs [`knot_fuzz::targets::join_token::check`].
#![no_main]

libfuzzer_sys::fuzz_target!(|text: &str| knot_fuzz::targets::join_token::check(text));
