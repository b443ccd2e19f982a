//! The options of the command palette.

use askama::Template;

use super::SpaceRow;

/// `/search`: a fragment that the palette shows.
#[derive(Template)]
#[template(path = "palette.html")]
pub struct Palette {
    /// The effect of choosing a space, such as `stop`; `None` opens it.
    pub verb: Option<&'static str>,
    /// The matching spaces.
    pub spaces: Vec<SpaceRow>,
    /// The other options, by their heading.
    pub groups: Vec<(&'static str, Vec<PaletteOption>)>,
}

/// An option of the palette.
#[derive(Clone, Debug)]
pub struct PaletteOption {
    /// The name of its icon.
    pub icon: &'static str,
    /// Its text.
    pub label: String,
    /// What choosing it does.
    pub effect: Effect,
}

/// The effect of an option of the palette.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Opens the page with this path.
    Opens(String),
    /// Continues the search with this text.
    Types(&'static str),
    /// Clicks the button with this selector.
    Clicks(&'static str),
}
