//! Selects the pages' icons from Lucide's, and gives them the names that templates use.

use std::fmt::Write as _;

/// Each icon by its name in the templates, and by Lucide's. Lucide's aliases have no drawing in its
/// file, so they do not work here.
const LUCIDE: &[(&str, &str)] = &[
    ("activity", "activity"),
    ("backup", "archive-arrow-up"),
    ("ban", "ban"),
    ("book", "book-open"),
    ("check", "check"),
    ("clock", "clock"),
    ("close", "x"),
    ("code", "code-xml"),
    ("columns", "columns-2"),
    ("copy", "copy"),
    ("delete", "trash"),
    ("down", "chevron-down"),
    ("download", "download"),
    ("edit", "pencil"),
    ("failed", "circle-x"),
    ("globe", "globe"),
    ("info", "info"),
    ("key", "key-round"),
    ("keyboard", "keyboard"),
    ("laptop", "laptop"),
    ("left", "chevron-left"),
    ("link", "link"),
    ("lock", "lock"),
    ("log", "scroll-text"),
    ("menu", "menu"),
    ("more", "ellipsis"),
    ("move", "arrow-right-left"),
    ("ok", "circle-check"),
    ("out", "arrow-up-right"),
    ("passkey", "fingerprint-pattern"),
    ("plus", "plus"),
    ("restart", "rotate-cw"),
    ("right", "chevron-right"),
    ("search", "search"),
    ("server", "server"),
    ("settings", "settings"),
    ("share", "user-round-plus"),
    ("shield", "shield-check"),
    ("signout", "log-out"),
    ("sort", "arrow-down"),
    ("space", "box"),
    ("start", "play"),
    ("starting", "loader-circle"),
    ("stop", "square"),
    ("stopped", "circle"),
    ("template", "layout-template"),
    ("terminal", "square-terminal"),
    ("theme", "sun-moon"),
    ("undo", "undo-2"),
    ("unreachable", "circle-dashed"),
    ("update", "circle-arrow-up"),
    ("updown", "chevrons-up-down"),
    ("users", "users"),
    ("variable", "variable"),
    ("volume", "hard-drive"),
    ("warning", "triangle-exclamation-point"),
    ("zap", "zap"),
];

/// An icon of our own: the dot of a running space.
const RUNNING: &str = r#"<symbol id="running" viewBox="0 0 24 24"><circle cx="12" cy="12" r="6.5" fill="currentColor"/></symbol>"#;

/// Returns an SVG file with a symbol for each icon. `sprite` is Lucide's file with all of its icons.
pub(crate) fn select(sprite: &str) -> Result<String, String> {
    let mut file = format!("<svg xmlns=\"http://www.w3.org/2000/svg\">\n{RUNNING}\n");
    for (name, original) in LUCIDE {
        let start = format!("<symbol id=\"{original}\" viewBox=\"0 0 24 24\">");
        let symbol = sprite.split_once(&start).and_then(|(_, rest)| rest.split_once("</symbol>"));
        let Some((drawing, _)) = symbol else {
            return Err(format!("lucide-static has no icon `{original}`: correct build/icons.rs"));
        };
        let drawing: String = drawing.lines().map(str::trim).collect();
        let _ = writeln!(file, "<symbol id=\"{name}\" viewBox=\"0 0 24 24\">{drawing}</symbol>");
    }
    file.push_str("</svg>\n");
    Ok(file)
}
