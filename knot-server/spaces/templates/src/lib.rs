//! The language of templates: their files, the expressions in them, and the rules that they must meet.
//!
//! Nothing here asks an engine, a clock or another document, so every server gets the same result.

#![forbid(unsafe_code)]

mod image;
mod platform;
pub mod powers;
pub mod render;
pub mod rules;
pub mod template_file;
pub mod validity;

pub use image::registry_of;
pub use platform::{ParsePlatformError, Platform};
