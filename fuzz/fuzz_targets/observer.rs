//! Frames between members and observers, in both directions, and tickets of observers.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| knot_fuzz::observers::check(data));
