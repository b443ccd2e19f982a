//! Runs the checks of the fuzz targets without a fuzzer.

mod cbor;
mod seeds;
