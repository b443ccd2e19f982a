//! Adds knot's extensions to those that come with the editor.
//!
//! One runs in the space, and one in the browser. They need code-server 4.89 or later. With an older one,
//! an open tab can keep an idle space running.

use std::{fs, io, os::unix::fs::symlink, path::Path};

/// The directory, the name and the content of each file of the extensions.
const OWN: [(&str, &str, &str); 5] = [
    ("knot", "package.json", include_str!("extension/package.json")),
    ("knot", "main.js", include_str!("extension/main.js")),
    ("knot", "tasks.js", include_str!("extension/tasks.js")),
    ("knot-texts", "package.json", include_str!("texts/package.json")),
    ("knot-texts", "main.js", include_str!("texts/main.js")),
];

/// Fills `directory` with the extensions, and with links to those of the release in `root`, which may be read-only.
pub(super) fn install(root: &Path, directory: &Path) -> io::Result<()> {
    let others = fs::read_dir(root.join("lib/vscode/extensions"))?;
    fs::remove_dir_all(directory).ok();
    fs::create_dir_all(directory)?;
    for other in others {
        let other = other?;
        symlink(other.path(), directory.join(other.file_name()))?;
    }
    for (extension, name, content) in OWN {
        let own = directory.join(extension);
        fs::create_dir_all(&own)?;
        fs::write(own.join(name), content)?;
    }
    Ok(())
}
