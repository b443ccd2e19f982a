//! Runs [`knot_fuzz::targets::template_file::check`].
#![no_main]

libfuzzer_sys::fuzz_target!(|text: &str| knot_fuzz::targets::template_file::check(text));
