//! Runs [`knot_fuzz::targets::git_push::check`].
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| knot_fuzz::targets::git_push::check(data));
