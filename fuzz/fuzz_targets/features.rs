//! Runs [`knot_fuzz::targets::features::check`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| knot_fuzz::targets::features::check(input));
