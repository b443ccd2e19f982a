//! Reads the archive of a Feature in memory. No file of it reaches the server's disk.

use std::{
    ffi::OsStr,
    io::{self, Read},
    os::unix::ffi::OsStrExt as _,
    path::{Component, Path},
};

use bytes::Bytes;
use flate2::read::MultiGzDecoder;
use knot_facts::failure::Failure;
use sha2::{Digest as _, Sha256};

use super::Package;

/// Maximum size of an archive without compression, in bytes.
const MAX_UNPACKED: u64 = 256 << 20;
/// Maximum number of files in an archive.
const MAX_FILES: usize = 20_000;
/// Maximum size of a long name or of an extended header, in bytes.
const MAX_HEADER: u64 = 64 << 10;
const METADATA: &str = "devcontainer-feature.json";
const SCRIPT: &str = "install.sh";

/// Returns the digest of some bytes, as registries spell it.
pub(super) fn digest(bytes: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(bytes)))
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
    let (mut metadata, mut has_script, mut long_path) = (None, false, None);
    let mut archive = tar::Archive::new(plain);
    // Otherwise the library reads a long name before anything can check its size.
    for (count, entry) in archive.entries()?.raw(true).enumerate() {
        if count == MAX_FILES {
            return Err(io::Error::other(format!("expected at most {MAX_FILES} files")));
        }
        let mut entry = entry?;
        let kind = entry.header().entry_type();
        let is_extension = kind.is_gnu_longname()
            || kind.is_gnu_longlink()
            || kind.is_pax_local_extensions()
            || kind.is_pax_global_extensions();
        if is_extension {
            long_path = path_in(&mut entry)?.or(long_path);
            continue;
        }
        let path = long_path.take().unwrap_or_else(|| entry.path_bytes().into_owned());
        let is = |name: &str| {
            let parts = Path::new(OsStr::from_bytes(&path)).components();
            parts.filter(|part| *part != Component::CurDir).eq([Component::Normal(name.as_ref())])
        };
        has_script |= is(SCRIPT);
        if is(METADATA) {
            metadata = Some(knot_input::text::read_bytes(entry)?);
        }
    }
    Ok((metadata, has_script))
}

/// Returns the path that an extended header gives to the next file, if it does.
fn path_in(header: &mut tar::Entry<'_, impl Read>) -> io::Result<Option<Vec<u8>>> {
    if header.size() > MAX_HEADER {
        let limit = MAX_HEADER >> 10;
        return Err(io::Error::other(format!("expected names and headers of at most {limit} KiB")));
    }
    let mut bytes = Vec::new();
    header.read_to_end(&mut bytes)?;
    Ok(match header.header().entry_type() {
        tar::EntryType::GNULongName => bytes.split(|byte| *byte == 0).next().map(Vec::from),
        tar::EntryType::XHeader => {
            let mut fields = tar::PaxExtensions::new(&bytes).map_while(Result::ok);
            fields.find(|field| field.key_bytes() == b"path").map(|path| path.value_bytes().into())
        }
        _ => None,
    })
}
