//! SHA-256 for entries and their terms. On CPUs without instructions for it, `ring` is nearly twice as fast
//! as `sha2`.

use ring::digest::{Context, SHA256};

/// Returns the hash of the joined parts.
pub(super) fn of(parts: &[&[u8]]) -> [u8; 32] {
    let mut hash = Context::new(&SHA256);
    parts.iter().for_each(|part| hash.update(part));
    hash.finish().as_ref().try_into().unwrap_or_default()
}
