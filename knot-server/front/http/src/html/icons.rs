//! The icons that templates can choose: logos, and some of the pages' own icons.

use super::assets::{files, static_url};

/// The pages' own icons that templates can choose.
const PLAIN: [&str; 5] = ["book", "code", "globe", "server", "terminal"];

/// Returns the names of all icons that templates can choose.
pub fn icon_names() -> impl Iterator<Item = &'static str> {
    brands().chain(PLAIN)
}

/// Returns the address of a logo, if there is one with this name.
pub fn brand(name: &str) -> Option<String> {
    brands().any(|brand| brand == name).then(|| static_url(&format!("brands/{name}.svg#icon")))
}

/// Returns the icon to show for a name that has no logo.
pub fn plain(name: &str) -> &'static str {
    PLAIN.into_iter().find(|icon| *icon == name).unwrap_or("space")
}

fn brands() -> impl Iterator<Item = &'static str> {
    files().filter_map(|(name, _)| name.strip_prefix("brands/")?.strip_suffix(".svg"))
}
