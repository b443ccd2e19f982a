//! Keeps the space's `PATH` in login shells, although `/etc/profile` replaces it in many images.

use std::{ffi::OsStr, fs, path::Path};

use knot_protocol::agent::profile::{FILE, SCRIPT};

use crate::{interpreter::TemporaryFile, processes, program::Environment};

/// The file that login shells read first.
const PROFILE: &str = "/etc/profile";
/// Environment variable with the directories that `remoteEnv` puts before those of the image.
const FIRST_VARIABLE: &str = "KNOT_PATH_FIRST";
/// The file with [`FIRST_SCRIPT`]. Its name sorts after the image's own files.
const FIRST_FILE: &str = "/etc/profile.d/zzz-knot-path.sh";
/// Puts those directories first again.
const FIRST_SCRIPT: &str = r#"case ${KNOT_PATH_FIRST:+$PATH:} in
'' | "${KNOT_PATH_FIRST-}":*) ;;
*) PATH=$KNOT_PATH_FIRST:$PATH ;;
esac
"#;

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

/// Makes login shells begin `PATH` as commands do, which get `path`. Many images prepend their own directories in
/// `/etc/profile.d`.
pub(crate) fn keep_first(path: &str, environment: &mut Environment) {
    let of_image = environment.get(OsStr::new("PATH")).and_then(|path| path.to_str());
    let first = before(path, of_image.unwrap_or_default());
    if first.is_empty() || !processes::is_init() {
        return;
    }
    environment.insert(FIRST_VARIABLE.into(), first.into());
    if !fs::read_to_string(FIRST_FILE).is_ok_and(|text| text == FIRST_SCRIPT) {
        // An image without that directory has no files in it to correct.
        let _ = fs::write(FIRST_FILE, FIRST_SCRIPT);
    }
}

/// Returns the directories that `path` has before those of the image; all if it replaces them.
fn before<'a>(path: &'a str, of_image: &str) -> &'a str {
    let at = format!(":{path}:").find(&format!(":{of_image}:"));
    at.and_then(|at| path.get(..at.saturating_sub(1))).unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn the_directories_that_come_first_for_commands_stay_first_in_login_shells() {
        for (path, of_login, expected) in [
            ("/venv:/py:/bin", "/py:/venv:/py:/bin", "/venv:/py:/venv:/py:/bin"),
            ("/a b:/*:/py:/bin:/end", "/new:/bin", "/a b:/*:/new:/bin"),
            ("/venv:/py:/bin", "/venv:/py:/bin", "/venv:/py:/bin"),
            ("/py:/bin:/end", "/new:/bin", "/new:/bin"),
            ("/own:/bin", "/py:/own:/bin", "/own:/bin:/py:/own:/bin"),
        ] {
            let script = format!("set -eu; PATH='{of_login}'; {FIRST_SCRIPT} printf %s \"$PATH\"");
            let mut shell = Command::new("sh");
            shell.args(["-c", &script]).env(FIRST_VARIABLE, before(path, "/py:/bin"));
            assert_eq!(shell.output().unwrap().stdout, expected.as_bytes(), "{path}");
        }
    }
}
