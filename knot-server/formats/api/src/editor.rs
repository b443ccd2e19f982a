//! The editor in the browser.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Maximum size of an archive with the editor, in bytes.
pub const MAX_EDITOR_SIZE: u64 = 512 << 20;

/// The editor that all spaces get.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Editor {
    /// One release of code-server for each architecture; empty until an admin adds one.
    pub releases: Vec<EditorRelease>,
}

/// A standalone release of code-server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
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
#[non_exhaustive]
pub struct FetchEditor {
    /// The address, which begins with `https://` or `http://`.
    pub url: String,
    /// The SHA-256 checksum that the archive must have.
    pub sha256: String,
}
