//! Runs the programs of the end-to-end tests.

use std::{
    path::Path,
    process::{Command, Output, Stdio},
};

pub(crate) use knot_test_support::{
    commands::{Process as BackgroundProcess, describe},
    dev::{DevCluster, assign_ports},
};

/// Runs `knot-server`, and returns its output.
pub(crate) fn knot_server(arguments: &[&str]) -> Output {
    Command::new(crate::SERVER)
        .args(arguments)
        .env_remove("KNOT_DATA")
        .env_remove("KNOT_CONFIG")
        .stdin(Stdio::null())
        .output()
        .unwrap()
}

pub(crate) fn path(path: &Path) -> &str {
    path.to_str().unwrap()
}
