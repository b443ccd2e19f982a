//! Runs [`knot_fuzz::targets::cbor::check`].
#![no_main]

libfuzzer_sys::fuzz_target!(init: knot_fuzz::replace_panic_hook(), |data: &[u8]| knot_fuzz::targets::cbor::check(data));
