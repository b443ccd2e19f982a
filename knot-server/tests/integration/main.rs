//! All integration tests of the server, in one program: it is linked once, and the tests share its threads.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test fails by panicking"
)]

use std::{fs, os::unix::fs::symlink, path::Path, sync::OnceLock};

mod accounts;
mod activity;
mod api;
mod availability;
mod causality;
mod company;
mod compat;
mod data;
mod e2e;
mod files;
mod install;
mod keepers;
mod life;
mod machine;
mod nomad;
mod pages;
mod project;
mod recovery;
mod repositories;
mod sandboxes;
mod ssh;
mod terminals;
mod three;
mod upgrades;
mod web;

/// The server's executable.
pub(crate) const SERVER: &str = env!("CARGO_BIN_EXE_knot-server");

/// Returns the path of the `knot` command: a link to the server's executable, as in an installation.
pub(crate) fn knot() -> &'static str {
    static LINK: OnceLock<String> = OnceLock::new();
    LINK.get_or_init(|| {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(std::process::id().to_string());
        fs::create_dir_all(&directory).unwrap();
        let link = directory.join("knot");
        fs::remove_file(&link).ok();
        symlink(SERVER, &link).unwrap();
        link.to_str().unwrap().to_owned()
    })
}
