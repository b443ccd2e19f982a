//! Reads the configuration files and data directories that earlier releases have written.

pub(crate) mod file_names;
pub(crate) mod settings;
