//! Runs [`knot_fuzz::targets::input::check`].
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| knot_fuzz::targets::input::check(bytes));
