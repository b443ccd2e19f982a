//! The editor in the browser, as admins see it.

use knot_api::{Editor, EditorRelease, KnownEditor};
use knot_core::model;
use knot_server_state::app::App;

/// Returns the releases that the cluster has, and the one that this server offers to fetch.
pub fn show(app: &App) -> Editor {
    let (stored, mut editor) = (app.replica.get(model::Editor::id()), Editor::default());
    for (architecture, stored) in stored.iter().flat_map(|stored| stored.all()) {
        editor.releases.push(EditorRelease {
            is_here: app.editors.get().is_some_and(|archives| archives.has(&stored.checksum)),
            architecture: architecture.clone(),
            version: stored.version,
            sha256: stored.checksum,
        });
    }
    editor.known = KnownEditor::of(std::env::consts::ARCH);
    editor.arriving_bytes = app.editors.get().map_or(0, |archives| archives.arriving_bytes());
    editor
}
