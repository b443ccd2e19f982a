//! Prepares the third-party files of the pages, which the server embeds.

#[path = "build/assets.rs"]
mod assets;
#[path = "build/brands.rs"]
mod brands;
#[path = "build/icons.rs"]
mod icons;

fn main() {
    if let Err(error) = assets::fetch() {
        for line in error.lines() {
            println!("cargo::error={line}");
        }
    }
}
