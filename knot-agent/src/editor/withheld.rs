//! The variables of a project that an editor's own Node.js must not start with.
//!
//! Node.js starts without `NODE_OPTIONS` and `LD_PRELOAD`, and gets `LD_LIBRARY_PATH` only if it
//! cannot start otherwise. The editor's terminals have all three. VS Code itself withholds
//! `VSCODE_*`, `ELECTRON_*`, `GDK_PIXBUF_*`, `SNAP` and `SNAP_*` from them.

use std::{collections::BTreeMap, ffi::OsStr, time::Duration};

use knot_protocol::agent::CommandSpec;
use serde_json::json;
use tokio::time::timeout;

use crate::{
    interpreter::program,
    output::{Sink, Tail},
    script::Shell,
};

/// The variable in which `withheld.cjs` expects the values.
const CARRIER: &str = "KNOT_EDITOR_WITHHELD";
const LIBRARY_PATH: &str = "LD_LIBRARY_PATH";
const NAMES: [&str; 3] = ["NODE_OPTIONS", "LD_PRELOAD", LIBRARY_PATH];
/// How long an editor may take to print its version.
const TRIAL_LIMIT: Duration = Duration::from_secs(30);

/// Returns the command for an editor's program, with these variables empty and their values in [`CARRIER`].
pub(super) async fn command(shell: &Shell, words: &[String]) -> CommandSpec {
    let mut values = values(shell, words);
    // Some images have libstdc++ only there.
    if values.contains_key(LIBRARY_PATH) {
        let trial = [words.first().cloned().unwrap_or_default(), "--version".to_owned()];
        let job =
            shell.start(&without(&values, &trial), Sink::Nowhere, Sink::Nowhere, &Tail::default());
        if let Ok(job) = job
            && matches!(timeout(TRIAL_LIMIT, job.finished()).await, Ok(Err(_)))
        {
            values.remove(LIBRARY_PATH);
        }
    }
    without(&values, words)
}

fn values(shell: &Shell, words: &[String]) -> BTreeMap<String, String> {
    let all =
        shell.context.resolve(&program(words)).map(|found| found.environment).unwrap_or_default();
    let entry = |name: &str| {
        let value = all.get(OsStr::new(name)).filter(|value| !value.is_empty())?;
        Some((name.to_owned(), value.to_string_lossy().into_owned()))
    };
    NAMES.into_iter().filter_map(entry).collect()
}

fn without(values: &BTreeMap<String, String>, words: &[String]) -> CommandSpec {
    let mut spec = program(words);
    if !values.is_empty() {
        spec.environment.extend(values.keys().map(|name| (name.clone(), String::new())));
        spec.environment.insert(CARRIER.to_owned(), json!(values).to_string());
    }
    spec
}
