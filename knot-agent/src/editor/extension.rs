//! Adds knot's extension to those that come with the editor.
//!
//! The extension needs code-server 4.89 or later. With an older one, an open tab can keep an idle space running.

use std::{fs, io, os::unix::fs::symlink, path::Path};

const FILES: [(&str, &str); 2] = [
    ("package.json", include_str!("extension/package.json")),
    ("main.js", include_str!("extension/main.js")),
];

/// Fills `directory` with the extension, and with links to those of the release in `root`, which may be read-only.
pub(super) fn install(root: &Path, directory: &Path) -> io::Result<()> {
    let (others, own) = (fs::read_dir(root.join("lib/vscode/extensions"))?, directory.join("knot"));
    fs::remove_dir_all(directory).ok();
    fs::create_dir_all(&own)?;
    for other in others {
        let other = other?;
        symlink(other.path(), directory.join(other.file_name()))?;
    }
    FILES.into_iter().try_for_each(|(name, text)| fs::write(own.join(name), text))
}
