//! Checks that an archive is a standalone release of code-server, without unpacking it.

use std::{
    io::{self, BufReader, Read},
    path::{Component, Path},
};

use flate2::bufread::GzDecoder;
use serde::Deserialize;

/// Maximum size of all files, in bytes.
const MAX_UNPACKED: u64 = 4 << 30;
/// Maximum size of `package.json`, in bytes.
const MAX_MANIFEST: u64 = 1 << 20;

/// The facts about a release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents {
    /// The version of code-server.
    pub version: String,
    /// The architecture of its Node.js, as Rust names it.
    pub architecture: &'static str,
}

#[derive(Deserialize)]
struct Manifest {
    version: String,
}

/// Reads the whole archive. All its entries must be in one directory.
pub(super) fn inspect(archive: impl Read) -> io::Result<Contents> {
    let invalid = |why: &str| io::Error::other(why.to_owned());
    let unreadable =
        |error| invalid(&format!("it is not a complete tar archive with gzip ({error})"));
    let mut archive = tar::Archive::new(GzDecoder::new(BufReader::new(archive)));
    let (mut top, mut version, mut architecture, mut size) = (None, None, None, 0_u64);
    for entry in archive.entries().map_err(unreadable)? {
        let mut entry = entry.map_err(unreadable)?;
        let path = entry.path()?.into_owned();
        let mut parts = path.components().filter(|part| *part != Component::CurDir);
        let Some(first) = parts.next() else { continue };
        let is_inside =
            path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
        if !is_inside
            || *top.get_or_insert_with(|| first.as_os_str().to_owned()) != first.as_os_str()
        {
            return Err(invalid("its files are not in one directory"));
        }
        size = size.saturating_add(entry.size());
        if size > MAX_UNPACKED {
            return Err(invalid("its files have more than 4 GiB"));
        }
        let inner: std::path::PathBuf = parts.collect();
        if inner == Path::new("package.json") {
            version = serde_json::from_reader(BufReader::new(entry.take(MAX_MANIFEST)))
                .ok()
                .map(|it: Manifest| it.version);
        } else if inner == Path::new("lib/node") {
            let mut header = [0; 20];
            architecture = Some(entry.read_exact(&mut header).ok().and(architecture_of(header)));
        }
    }
    let is_plain =
        |text: &String| text.len() <= 40 && text.bytes().all(|byte| byte.is_ascii_graphic());
    let architecture = architecture.ok_or_else(|| invalid("it lacks lib/node, its own Node.js"))?;
    Ok(Contents {
        architecture: architecture
            .ok_or_else(|| invalid("it is not for Linux on x86-64 or arm64"))?,
        version: version
            .filter(is_plain)
            .ok_or_else(|| invalid("it lacks a package.json with a version"))?,
    })
}

/// Reads the beginning of an ELF file.
fn architecture_of(header: [u8; 20]) -> Option<&'static str> {
    match header {
        [0x7f, b'E', b'L', b'F', .., 62, 0] => Some("x86_64"),
        [0x7f, b'E', b'L', b'F', .., 183, 0] => Some("aarch64"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use flate2::{Compression, write::GzEncoder};

    use super::*;

    fn pack(files: &[(&str, &[u8])]) -> Vec<u8> {
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        for (path, content) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            archive.append_data(&mut header, path, *content).unwrap();
        }
        archive.into_inner().unwrap().finish().unwrap()
    }

    #[test]
    fn each_wrong_download_is_refused_with_its_cause() {
        let arm = [&b"\x7fELF"[..], &[0; 14], &[183, 0]].concat();
        let (node, manifest) =
            (("top/lib/node", &arm[..]), ("./top/package.json", &br#"{"version": "4.1.0"}"#[..]));
        let whole = pack(&[node, manifest]);
        assert_eq!(
            inspect(&whole[..]).unwrap(),
            Contents { version: "4.1.0".to_owned(), architecture: "aarch64" }
        );
        for (archive, cause) in [
            (b"<!doctype html>".to_vec(), "not a complete tar archive"),
            (whole[..whole.len() / 2].to_vec(), "not a complete tar archive"),
            (pack(&[manifest]), "lacks lib/node"),
            (pack(&[node]), "lacks a package.json"),
            (pack(&[(node.0, &[0xcf; 32]), manifest]), "not for Linux"),
            (pack(&[node, manifest, ("other/file", b"")]), "not in one directory"),
        ] {
            let error = inspect(&archive[..]).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
