//! Runs [`knot_fuzz::targets::log_messages::check_syslog`].
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| knot_fuzz::targets::log_messages::check_syslog(data));
