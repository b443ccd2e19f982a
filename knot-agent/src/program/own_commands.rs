//! Adds the agent's own commands to an environment. They never replace a program or a choice of the user.

use std::{
    env,
    ffi::{OsStr, OsString},
    path::Path,
};

use super::{Environment, find_in};

/// Environment variable with the path of the agent's socket. The commands are in the same directory.
pub(crate) const SOCKET_VARIABLE: &str = "KNOT_SOCKET";
/// The name of `code --wait`.
pub(crate) const EDITOR: &str = "knot-editor";
/// The name of the command that offers a page to the user.
pub(crate) const BROWSER: &str = "knot-browser";
/// The programs that git runs if nothing names an editor.
const DEFAULT_EDITORS: [&str; 2] = ["editor", "vi"];

/// Appends the directory of the commands to `PATH`, and sets `EDITOR` and `BROWSER` if there is no other one.
pub(super) fn add(environment: &mut Environment) {
    let value = |name: &str| environment.get(OsStr::new(name)).cloned().unwrap_or_default();
    let [socket, mut path, editor, browser, x11, wayland] =
        [SOCKET_VARIABLE, "PATH", "EDITOR", "BROWSER", "DISPLAY", "WAYLAND_DISPLAY"].map(value);
    let Some(own) = Path::new(&socket).parent() else { return };
    if editor.is_empty() || editor == EDITOR {
        let exists = |name: &str| find_in(env::split_paths(&path), name).is_some();
        match DEFAULT_EDITORS.into_iter().any(exists) {
            true => environment.remove(OsStr::new("EDITOR")),
            false => environment.insert("EDITOR".into(), EDITOR.into()),
        };
    }
    if browser.is_empty() || browser == BROWSER {
        // A desktop has a browser of its own.
        match x11.is_empty() && wayland.is_empty() {
            true => environment.insert("BROWSER".into(), BROWSER.into()),
            false => environment.remove(OsStr::new("BROWSER")),
        };
    }
    if env::split_paths(&path).all(|directory| directory != own) {
        path.push(":");
        path.push(own);
        environment.insert(OsString::from("PATH"), path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_other_browser_wins() {
        let browser_with = |pair: (&str, &str)| {
            let pairs = [(SOCKET_VARIABLE, "/own/socket"), pair];
            let mut all = Environment::from(pairs.map(|(name, value)| (name.into(), value.into())));
            add(&mut all);
            all.remove(OsStr::new("BROWSER")).unwrap_or_default()
        };
        let pairs = [("A", "b"), ("BROWSER", "none"), ("DISPLAY", ":1")];
        assert_eq!(pairs.map(browser_with), [BROWSER, "none", ""]);
    }

    #[test]
    fn the_commands_come_last_and_any_other_editor_wins() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().to_str().unwrap();
        let editor_after = |editor: &str| {
            let pairs = [(SOCKET_VARIABLE, "/own/socket"), ("PATH", path), ("EDITOR", editor)];
            let mut all = Environment::from(pairs.map(|(name, value)| (name.into(), value.into())));
            add(&mut all);
            add(&mut all);
            assert_eq!(all[OsStr::new("PATH")].to_str().unwrap(), format!("{path}:/own"));
            all.remove(OsStr::new("EDITOR")).unwrap_or_default()
        };
        assert_eq!(["", "nano"].map(editor_after), [EDITOR, "nano"]);
        std::os::unix::fs::symlink("/bin/sh", directory.path().join("vi")).unwrap();
        assert_eq!(["", EDITOR, "nano"].map(editor_after), ["", "", "nano"]);
    }
}
