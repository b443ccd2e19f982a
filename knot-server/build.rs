//! Prepares the third-party files of the pages and the manual, which the server embeds, and chooses
//! the order of its code.

#[path = "build/assets.rs"]
mod assets;
#[path = "build/brands.rs"]
mod brands;
#[path = "build/icons.rs"]
mod icons;
#[path = "build/layout.rs"]
mod layout;
#[path = "build/manual.rs"]
mod manual;

fn main() {
    layout::apply();
    if let Err(error) = assets::fetch().and_then(|()| manual::list()) {
        for line in error.lines() {
            println!("cargo::error={line}");
        }
    }
}
