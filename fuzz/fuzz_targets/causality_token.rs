//! Runs [`knot_fuzz::targets::causality_token::check`].
#![no_main]

libfuzzer_sys::fuzz_target!(|text: &str| knot_fuzz::targets::causality_token::check(text));
