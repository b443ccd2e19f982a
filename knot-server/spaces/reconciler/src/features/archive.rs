//! Reads the archive of a Feature in memory. No file of it reaches the server's disk.

use std::{
    io::{self, Read},
    path::Component,
};

use bytes::Bytes;
use flate2::read::MultiGzDecoder;
use sha2::{Digest as _, Sha256};

use super::Package;
use crate::failure::Failure;

/// Maximum size of an archive without compression, in bytes.
const MAX_UNPACKED: u64 = 256 << 20;
/// Maximum number of files in an archive.
const MAX_FILES: usize = 20_000;
const METADATA: &str = "devcontainer-feature.json";
const SCRIPT: &str = "install.sh";

/// Returns the digest of some bytes, as registries spell it.
pub(super) fn digest(bytes: &[u8]) -> String {
    Sha256::digest(bytes)
        .iter()
        .fold("sha256:".to_owned(), |text, byte| format!("{text}{byte:02x}"))
}

/// Returns the Feature in a tar archive, with the archive's digest. This can take a second.
pub(crate) fn unpack(archive: Bytes) -> Result<Package, Failure> {
    // The name does not tell: registries have plain archives that end in `.tgz`.
    let plain: Box<dyn Read + '_> = match &*archive {
        bytes @ [0x1f, 0x8b, ..] => Box::new(MultiGzDecoder::new(bytes)),
        bytes => Box::new(bytes),
    };
    let mut plain = plain.take(MAX_UNPACKED);
    let found = find(&mut plain);
    let is_too_large = plain.limit() == 0;
    drop(plain);
    let why = match found {
        _ if is_too_large => {
            format!("it is too large: expected at most {} MiB when unpacked", MAX_UNPACKED >> 20)
        }
        Ok((Some(metadata), true)) => {
            return Ok(Package { digest: digest(&archive), archive, metadata });
        }
        Ok((None, _)) => format!("it has no {METADATA}; check that the id names a Feature"),
        Ok((_, false)) => format!("it has no {SCRIPT}; add that file"),
        Err(error) => {
            format!("it is not a valid tar archive: {}", super::http::quote(&error.to_string()))
        }
    };
    Err(Failure(why))
}

/// Returns the metadata, and whether the script exists.
fn find(plain: &mut dyn Read) -> io::Result<(Option<Vec<u8>>, bool)> {
    let (mut metadata, mut has_script) = (None, false);
    for (count, entry) in tar::Archive::new(plain).entries()?.enumerate() {
        if count == MAX_FILES {
            return Err(io::Error::other(format!("expected at most {MAX_FILES} files")));
        }
        let entry = entry?;
        let path = entry.path()?.into_owned();
        let is = |name: &str| {
            path.components()
                .filter(|part| *part != Component::CurDir)
                .eq([Component::Normal(name.as_ref())])
        };
        has_script |= is(SCRIPT);
        if is(METADATA) {
            metadata = Some(knot_input::text::read_bytes(entry)?);
        }
    }
    Ok((metadata, has_script))
}
