//! Keeps the space's `PATH` in login shells, although `/etc/profile` replaces it in many images.

use std::{fs, path::Path};

use knot_protocol::agent::profile::{FILE, SCRIPT};

use crate::{interpreter::TemporaryFile, processes, program::Environment};

/// The file that login shells read first.
const PROFILE: &str = "/etc/profile";

/// Makes login shells restore `PATH`. The returned file must exist for as long as the space runs.
///
/// In a container, a file that `/etc/profile` reads does this. If the agent may not write one,
/// interactive shells get the same code through variables, and run it before their first prompt.
pub fn install(environment: &mut Environment) -> Option<TemporaryFile> {
    let profile = fs::read_to_string(PROFILE).ok().filter(|text| text.contains("PATH="))?;
    // Without a PID namespace, `/etc` may be that of a machine which the space only visits.
    let is_stored = || {
        // A saved image can have the file of an earlier release.
        let is_current = fs::read_to_string(FILE).is_ok_and(|text| text.trim_end() == SCRIPT);
        (!is_current && processes::is_init() && fs::write(FILE, format!("{SCRIPT}\n")).is_ok())
            || Path::new(FILE).exists()
    };
    if profile.contains("profile.d") && is_stored() {
        return None;
    }
    // Bash reads the first variable, other shells the second one.
    environment.entry("PROMPT_COMMAND".into()).or_insert_with(|| SCRIPT.into());
    let file = TemporaryFile::create(SCRIPT).ok()?;
    environment.entry("ENV".into()).or_insert_with(|| file.path().into());
    Some(file)
}
