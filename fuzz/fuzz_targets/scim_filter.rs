//! Runs [`knot_fuzz::targets::scim_filter::check`].
#![no_main]

libfuzzer_sys::fuzz_target!(|text: &str| knot_fuzz::targets::scim_filter::check(text));
