//! Runs [`knot_fuzz::targets::message::check`].
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| knot_fuzz::targets::message::check(data));
