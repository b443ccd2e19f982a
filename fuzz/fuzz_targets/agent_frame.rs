//! Runs [`knot_fuzz::targets::agent_frame::check`].
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| knot_fuzz::targets::agent_frame::check(data));
