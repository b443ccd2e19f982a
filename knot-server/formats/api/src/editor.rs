//! The editor in the browser.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Maximum size of an archive with the editor, in bytes.
pub const MAX_EDITOR_SIZE: u64 = 512 << 20;

/// The version of [`KnownEditor`].
const KNOWN_VERSION: &str = "4.114.0";
/// Its archives: the architecture as Rust names it and as the file does, and the checksum.
///
/// Each checksum must agree in two independent public records. These are in conda-forge's
/// `code-server-feedstock` (commit 86fc9f9), and in the Dockerfile of `sloikod/deployery`.
const KNOWN_ARCHIVES: [(&str, &str, &str); 2] = [
    ("x86_64", "amd64", "97e4e828e2252ec261b6cb427eb6f1cd16196aea4ca346d6d2d1a34c9c246d86"),
    ("aarch64", "arm64", "ea917040a25881503ad314700b946f76b3bce9110c350b1f1cbbba6b8433ad47"),
];

/// The editor that all spaces get.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Editor {
    /// One release of code-server for each architecture; empty until an admin adds one.
    pub releases: Vec<EditorRelease>,
    /// The release that knot knows for the architecture of the server that answers; null if there is none.
    #[serde(default)]
    pub known: Option<KnownEditor>,
    /// The size of the archives that this server is receiving, in bytes so far.
    #[serde(default)]
    pub arriving_bytes: u64,
}

/// The release of code-server whose address and checksum are part of knot. No server fetches it unasked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KnownEditor {
    /// Its version.
    pub version: String,
    /// The address of its archive.
    pub url: String,
    /// The SHA-256 checksum of its archive.
    pub sha256: String,
}

impl KnownEditor {
    /// Returns the release for an architecture such as `x86_64`, if knot knows one.
    pub fn of(architecture: &str) -> Option<Self> {
        let (_, name, sha256) = KNOWN_ARCHIVES.into_iter().find(|one| one.0 == architecture)?;
        let file = format!("code-server-{KNOWN_VERSION}-linux-{name}.tar.gz");
        Some(Self {
            version: KNOWN_VERSION.to_owned(),
            url: format!(
                "https://github.com/coder/code-server/releases/download/v{KNOWN_VERSION}/{file}"
            ),
            sha256: sha256.to_owned(),
        })
    }
}

/// A standalone release of code-server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EditorRelease {
    /// The architecture of the machines that it runs on: `x86_64` or `aarch64`.
    pub architecture: String,
    /// Its version.
    pub version: String,
    /// The SHA-256 checksum of its archive.
    pub sha256: String,
    /// Whether the server that answers has the archive. It fetches that from another server.
    pub is_here: bool,
}

/// The address of an archive with the editor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FetchEditor {
    /// The address, which begins with `https://` or `http://`.
    pub url: String,
    /// The SHA-256 checksum that the archive must have.
    pub sha256: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_architecture_has_its_own_known_archive_or_none() {
        let [intel, arm] = ["x86_64", "aarch64"].map(|one| KnownEditor::of(one).unwrap());
        for (known, name) in [(&intel, "amd64"), (&arm, "arm64")] {
            let end = format!("/v{0}/code-server-{0}-linux-{name}.tar.gz", known.version);
            assert!(known.url.starts_with("https://") && known.url.ends_with(&end), "{known:?}");
            assert_eq!(known.sha256.matches(|c: char| c.is_ascii_hexdigit()).count(), 64);
        }
        assert_ne!(intel.sha256, arm.sha256);
        assert_eq!(KnownEditor::of("riscv64"), None);
    }
}
