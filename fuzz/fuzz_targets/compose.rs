//! Runs [`knot_fuzz::targets::compose::check`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| knot_fuzz::targets::compose::check(input));
