//! Runs [`knot_fuzz::targets::sftp::check`].
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| knot_fuzz::targets::sftp::check(data));
