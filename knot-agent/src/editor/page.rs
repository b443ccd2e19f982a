//! The scripts with which a window of the editor outlasts its server, and a stop of its space.
//!
//! code-server has no setting for a script in its page, so `page/serve.cjs` adds them from inside its process. If a
//! release has another page than that script expects, the editor works without them.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use serde_json::json;

/// The script that Node.js must load before code-server.
const PRELOAD: &str = "serve.cjs";
const FILES: [(&str, &str); 5] = [
    (PRELOAD, include_str!("page/serve.cjs")),
    ("dialog.js", include_str!("page/dialog.js")),
    ("main.js", include_str!("page/main.js")),
    ("state.js", include_str!("page/state.js")),
    ("watch.js", include_str!("page/watch.js")),
];

/// Fills `directory` with the scripts, and returns the one that Node.js must load.
pub(super) fn install(directory: &Path) -> io::Result<PathBuf> {
    fs::create_dir_all(directory)?;
    FILES.into_iter().try_for_each(|(name, text)| fs::write(directory.join(name), text))?;
    Ok(directory.join(PRELOAD))
}

/// Returns the variable that tells that script the directories of the release and of the editor's data.
pub(super) fn variable(root: &Path, data: &Path) -> (String, String) {
    let file = data.join("knot-authority");
    let value = json!({"root": root.to_string_lossy(), "authorityFile": file.to_string_lossy()});
    ("KNOT_EDITOR_PAGE".to_owned(), value.to_string())
}
