//! SHA-256 for what each edit hashes. On CPUs without instructions for it, `ring` is nearly twice as fast
//! as `sha2`.

use ring::digest::{Context, SHA256};

/// Returns the hash of some bytes.
pub(crate) fn of(bytes: &[u8]) -> [u8; 32] {
    let mut hash = Context::new(&SHA256);
    hash.update(bytes);
    finish(hash)
}

/// Returns the hash of several parts, each after its length.
pub(crate) fn of_parts<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> [u8; 32] {
    let mut hash = Context::new(&SHA256);
    for part in parts {
        hash.update(&u64::try_from(part.len()).unwrap_or(u64::MAX).to_be_bytes());
        hash.update(part);
    }
    finish(hash)
}

fn finish(hash: Context) -> [u8; 32] {
    hash.finish().as_ref().try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use sha2::{Digest as _, Sha256};

    use super::*;

    proptest! {
        #[test]
        fn hashes_equal_those_of_sha2(parts: Vec<Vec<u8>>) {
            let framed = |part: &Vec<u8>| [&(part.len() as u64).to_be_bytes(), &part[..]].concat();
            let joined = Vec::from_iter(parts.iter().flat_map(framed));
            let expected: [u8; 32] = Sha256::digest(&joined).into();
            prop_assert_eq!(of(&joined), expected);
            prop_assert_eq!(of_parts(parts.iter().map(Vec::as_slice)), expected);
        }
    }
}
