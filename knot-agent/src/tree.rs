//! Turns a directory into a stream of files, and a stream into a directory.
//!
//! The space has chosen every name and link in these trees. So each entry is opened relative to its
//! directory, without following a link or entering another mount.

pub(crate) mod directory;
mod mapped;
pub(crate) mod metadata;
pub(crate) mod read;
#[cfg(test)]
mod tests;
pub(crate) mod write;
