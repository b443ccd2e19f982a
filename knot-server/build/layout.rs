//! Links the server with `layout.ld`, which keeps the code that runs together; see
//! `docs/src/decisions/layout.md`.

use std::env;

/// The build that the script was made from. Others have other functions, or may have a linker that
/// reads no scripts.
const MADE_FOR: [(&str, &str); 3] = [
    ("TARGET", "x86_64-unknown-linux-gnu"),
    ("OPT_LEVEL", "3"),
    ("CARGO_ENCODED_RUSTFLAGS", "-C\x1fsymbol-mangling-version=v0"),
];

/// Passes the script to the linker, if it fits this build.
pub(crate) fn apply() {
    let fits = MADE_FOR.iter().all(|(name, value)| env::var(name).as_deref() == Ok(value));
    if fits && env::var_os("RUSTC_LINKER").is_none() {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/build/layout.ld");
        println!("cargo::rerun-if-changed={script}");
        println!("cargo::rustc-link-arg-bin=knot-server=-T{script}");
    }
}
